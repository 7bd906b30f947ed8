//! MOUNT, the portmapper, registration with rpcbind, and the lock manager.

use std::sync::{Arc, Mutex};

use hedgerow_env::{Env, StreamKind, Tuning};
use hedgerow_namespace::files::Export;

use super::{ADDRESS, CAPACITY_BYTES, Stage, status};
use crate::client::{Client, Status, Transport};
use crate::portmap::{self, Mapping};
use crate::record::Input;
use crate::rpc::program::{MOUNT, NFS, NLM, PORTMAP};
use crate::rpc::{Call, Record};
use crate::xdr::{Decoder, Encoder};
use crate::{NfsConfig, NfsServer, Portmapper, ServerError, mount};

const RPCBIND: &str = "10.0.0.1:111";

fn config(portmapper: Portmapper) -> NfsConfig {
    let mut config = NfsConfig::new(ADDRESS);
    config.portmapper = portmapper;
    config
}

fn text(input: &mut Decoder) -> String {
    String::from_utf8(input.opaque(1024).unwrap().to_vec()).unwrap()
}

/// The entries of DUMP or EXPORT, as `showmount` prints them.
async fn show(client: &mut Client, procedure: u32) -> Vec<String> {
    let results = client.rpc.call((MOUNT, 3, procedure), Encoder::new()).await;
    let (input, mut lines) = (&mut results.unwrap(), Vec::new());
    while input.bool().unwrap() {
        let mut line = text(input);
        if procedure == mount::DUMP {
            line = format!("{line}:{}", text(input));
        }
        while procedure == mount::EXPORT && input.bool().unwrap() {
            line = format!("{line} {}", text(input));
        }
        lines.push(line);
    }
    assert_eq!(input.remaining(), 0);
    lines
}

#[tokio::test(start_paused = true)]
async fn a_share_or_a_directory_in_it_is_mounted() {
    let stage = Stage::new().await;
    let (directory, mut client) = (stage.directory("d").await, stage.client());
    stage.file("f").await;
    for (path, handle) in [
        ("/s", stage.root),
        ("//s/d/", directory),
        ("/s/../..", stage.root),
    ] {
        assert_eq!(client.mount(path).await, Ok(handle));
    }
    for path in ["", "/", "/t", "/s/none"] {
        assert_eq!(status(client.mount(path).await), Status::NoEntry, "{path}");
    }
    assert_eq!(status(client.mount("/s/f").await), Status::NotDirectory);
}

#[tokio::test(start_paused = true)]
async fn lists_show_only_what_the_client_may_mount() {
    let stage = Stage::new().await;
    let narrow = Export {
        network: [10, 0, 0, 2].into(),
        prefix_bits: 32,
        ..Export::EVERYONE
    };
    stage.shares.create("t", CAPACITY_BYTES, vec![narrow]);
    let (mut client, mut stranger) = (stage.client(), stage.client());
    client.mount("/s").await.unwrap();
    client.mount("/t").await.unwrap();
    assert_eq!(
        show(&mut client, mount::EXPORT).await,
        ["/s *", "/t 10.0.0.2/32"]
    );
    assert_eq!(
        show(&mut client, mount::DUMP).await,
        ["10.0.0.2:/s", "10.0.0.2:/t"]
    );
    stage.connect_from("10.0.0.3");
    assert_eq!(show(&mut stranger, mount::EXPORT).await, ["/s *"]);
    assert_eq!(show(&mut stranger, mount::DUMP).await, ["10.0.0.2:/s"]);
    let all = client.rpc.call((MOUNT, 3, mount::UMNTALL), Encoder::new());
    all.await.unwrap();
    assert!(show(&mut client, mount::DUMP).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_client_is_listed_until_it_unmounts_rests_or_disconnects() {
    let stage = Stage::new().await;
    let mut client = stage.client();
    for way in ["unmount", "rest", "disconnect"] {
        client.attributes(stage.root).await.unwrap();
        assert_eq!(
            stage.server.clients(&[]),
            [(stage.root.share, "10.0.0.2".to_owned())]
        );
        match way {
            "unmount" => {
                let (mut other, mut path) = (stage.client(), Encoder::new());
                path.opaque(b"/s");
                other.rpc.call((MOUNT, 3, mount::UMNT), path).await.unwrap();
            }
            "rest" => stage.sleep_ms(30_000).await,
            _ => client.rpc.disconnect(),
        }
        stage.sleep_ms(1).await;
        assert_eq!(stage.server.clients(&[]), [], "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_portmapper_answers_at_both_ports() {
    let config = config(Portmapper::Listen(RPCBIND.to_owned()));
    let stage = Stage::with(&config, Tuning::MEMORY_DEFAULT).await;
    for address in [RPCBIND, ADDRESS] {
        let mut rpc = Transport::new(&stage.env, address, 1);
        let (tcp, udp) = (6, 17);
        for (program, protocol, port) in [(NFS, tcp, 2049), (MOUNT, udp, 0), (7, tcp, 0)] {
            let mut arguments = Encoder::new();
            arguments.u32(program).u32(3).u32(protocol).u32(0);
            let results = rpc.call((PORTMAP, 2, portmap::GETADDR), arguments).await;
            assert_eq!(results.unwrap().u32(), Ok(port));
        }
        let questions = [
            ((3, 3), 3, "tcp", "10.0.0.1.8.1"),
            ((4, 3), 1, "", "10.0.0.1.8.1"),
            ((4, 9), 1, "tcp", ""),
            ((4, 3), 3, "udp", ""),
        ];
        for ((version, procedure), wanted, netid, expected) in questions {
            let mut arguments = Encoder::new();
            arguments
                .u32(MOUNT)
                .u32(wanted)
                .opaque(netid.as_bytes())
                .u64(0);
            let results = rpc.call((PORTMAP, version, procedure), arguments).await;
            assert_eq!(text(&mut results.unwrap()), expected);
        }
        let set = rpc.call((PORTMAP, 2, portmap::SET), Encoder::new()).await;
        assert_eq!(set.unwrap().bool(), Ok(false));
        let dump = rpc.call((PORTMAP, 2, portmap::DUMP), Encoder::new()).await;
        let mut dump = dump.unwrap();
        assert_eq!(dump.remaining(), 7 * 20 + 4);
        assert_eq!(
            [(); 5].map(|()| dump.u32().unwrap()),
            [1, PORTMAP, 2, tcp, 111]
        );
    }
    let mut second = config;
    second.listen = "10.0.0.1:0".to_owned();
    let started = NfsServer::start(&stage.env, &second, stage.service.clone()).await;
    assert!(matches!(started, Err(ServerError::Portmapper(_))));
}

/// An rpcbind that serves one connection at a time.
async fn rpcbind(env: Env, table: Arc<Mutex<Vec<Mapping>>>) {
    let mut listener = env
        .network()
        .listen(RPCBIND, StreamKind::Client)
        .await
        .unwrap();
    while let Ok(mut stream) = listener.accept().await {
        let mut input = Input::new(stream.reader);
        while let Ok(fragment) = input.fragment().await {
            let call = Call::decode(input.record(fragment, |_| {}).await.unwrap()).unwrap();
            let mut reply = Record::success(call.xid);
            let mapping = Mapping::decode(&mut Decoder::new(call.arguments));
            match (call.procedure, mapping, &mut *table.lock().unwrap()) {
                (portmap::SET, Ok(mapping), table) => table.push(mapping),
                (portmap::UNSET, Ok(mapping), table) => table.retain(|other| *other != mapping),
                (.., table) => (table.iter()).for_each(|one| one.encode(reply.output.bool(true))),
            }
            reply.output.bool(call.procedure != portmap::DUMP);
            stream.writer.write(reply.finish()).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_server_registers_with_a_late_rpcbind_and_leaves_others_mappings_alone() {
    let config = config(Portmapper::Register(RPCBIND.to_owned()));
    let stage = Stage::with(&config, Tuning::MEMORY_DEFAULT).await;
    let at = |served, port| Mapping::new(served, [10, 0, 0, 1].into(), port);
    let (lockd, nfsd) = (at((NLM, 4), 4045), at((NFS, 3), 9));
    let table = Arc::new(Mutex::new(vec![lockd.clone(), nfsd.clone()]));
    stage.sleep_ms(1000).await;
    (stage.env).spawn("rpcbind", rpcbind(stage.env.clone(), Arc::clone(&table)));
    stage.sleep_ms(30_000).await;
    assert_eq!(table.lock().unwrap().pop(), Some(nfsd));
    stage.sleep_ms(30_000).await;
    let own = [(NFS, 3), (NFS, 4), (MOUNT, 3)].map(|served| at(served, 2049));
    assert_eq!(table.lock().unwrap()[1..], own);
    stage.server.stop().await;
    assert_eq!(*table.lock().unwrap(), [lockd]);
}

#[tokio::test(start_paused = true)]
async fn the_lock_manager_refuses_dos_locks_at_once() {
    let stage = Stage::new().await;
    let mut client = stage.client();
    let (unmonitored_lock, no_locks, mut arguments) = (22, 2, Encoder::new());
    arguments.opaque(b"cookie");
    let calling = client.rpc.call((NLM, 4, unmonitored_lock), arguments);
    let mut results = calling.await.unwrap();
    assert_eq!(text(&mut results), "cookie");
    assert_eq!((results.u32(), results.remaining()), (Ok(no_locks), 0));
}
