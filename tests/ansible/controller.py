"""An Ansible controller with the collection, and the servers node-1 to node-4 behind SSH.

The only block devices that the servers get are loop devices which `plug_in` has created.
"""

import json
import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]

COLLECTION = Path(__file__).parents[2] / "integrations/ansible"
DRIVE_BYTES = 40 << 30
CHAP_SECRET = "chap-secret-0451"
NVME_SECRET = "DHHC-1:00:AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh+KfiaR:"


@dataclass
class Run:
    code: int
    output: str

    def recap(self, counter: str) -> dict[str, int]:
        """One counter of the play recap, by host."""
        found = re.findall(rf"(?m)^(\S+) +: ok=.*\b{counter}=(\d+)", self.output)
        return {host: int(count) for host, count in found}

    def errors(self) -> str:
        return "\n".join(re.findall(r"(?m)^(?:\[ERROR\]| +\"msg\"):.*", self.output))


class Controller:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.secrets = folder / "hedgerow-secrets"
        self.hosts: dict[str, Json] = {}
        self.variables: Json = {}
        self.drives: list[int] = []
        self.outputs: list[str] = []
        (folder / "known_hosts").write_text("* " + (folder / "ssh-key.pub").read_text())
        self.ssh_options = ["-F", "/dev/null", "-i", f"{folder}/ssh-key"]
        self.ssh_options += ["-o", f"UserKnownHostsFile={folder}/known_hosts"]
        self.environment = {
            "PATH": f"{Path(sys.executable).parent}:/usr/sbin:/usr/bin:/sbin:/bin",
            "HOME": str(folder),
            "LC_ALL": "C.UTF-8",
            "PYTHONPYCACHEPREFIX": os.environ["PYTHONPYCACHEPREFIX"],
            "ANSIBLE_HOME": str(folder / "ansible"),
            "ANSIBLE_REMOTE_TMP": "/tmp/ansible-remote",
            "ANSIBLE_PIPELINING": "1",
            # The servers' sshd has no SFTP.
            "ANSIBLE_SSH_TRANSFER_METHOD": "piped",
            # The path of a socket is limited to 108 bytes.
            "ANSIBLE_SSH_CONTROL_PATH": f"/tmp/hedgerow-ssh-{os.getpid()}-%%h-%%p",
        }
        self.local("ansible-galaxy", "collection", "install", "--force", "--offline", COLLECTION)

    def close(self) -> None:
        for descriptor in self.drives:
            os.close(descriptor)

    def attempt(self, *command: str | Path) -> Run:
        done = subprocess.run(
            command,
            env=self.environment,
            cwd=self.folder,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        return Run(done.returncode, done.stdout)

    def local(self, *command: str | Path) -> str:
        run = self.attempt(*command)
        assert run.code == 0, run.output
        return run.output.strip()

    def on(self, number: int, script: str) -> str:
        """Runs a script as root on a server."""
        quoted = script.replace("'", "'\\''")
        return self.local(
            "ssh", *self.ssh_options, f"ann@10.0.0.{number}", f"sudo sh -ec '{quoted}'"
        )

    def hedgerow(self, *arguments: str) -> Json:
        """Runs the installed command line with the credential that the playbook has saved."""
        options = "--connect 10.0.0.2:7100 --credential /srv/test/hedgerow-secrets/credential.pem"
        return dict(json.loads(self.on(2, f"hedgerow {' '.join(arguments)} {options} --json")))

    def plug_in(self, number: int, device: str, size: int = DRIVE_BYTES) -> Path:
        """Gives a server a blank drive, and returns the file behind it."""
        image = self.folder / f"node-{number}-{Path(device).name}.img"
        with image.open("xb") as file:
            file.truncate(size)
        loop = self.local("losetup", "--find", "--show", image)
        # Detaching a device that is open takes effect at its last close, also after a kill.
        self.drives.append(os.open(loop, os.O_RDONLY))
        self.local("losetup", "--detach", loop)
        found = os.fstat(self.drives[-1]).st_rdev
        self.on(number, f"mknod {device} b {os.major(found)} {os.minor(found)}")
        return image

    def add_host(self, number: int) -> None:
        """Puts a server with a drive and a client address at the top of the inventory."""
        self.plug_in(number, "/dev/vdb")
        self.on(number, f"ip address add 10.0.0.10{number}/24 dev storage")
        # Lets the node write to the directory that all servers share for backups.
        drop_in = "/etc/systemd/system/hedgerow.service.d/backups.conf"
        self.on(number, f"printf '[Service]\\nReadWritePaths=/mnt/backups\\n' > {drop_in}")
        host = {
            "ansible_host": f"10.0.0.{number}",
            "hedgerow_client_address": f"10.0.0.10{number}",
            "hedgerow_rack": f"rack-{number}",
            "hedgerow_drives": ["/dev/vdb"],
        }
        self.hosts = {f"node-{number}": host, **self.hosts}

    def command(self, playbook: str, *options: str, **variables: Any) -> list[str]:
        """Writes the inventory, and returns the command that runs a playbook most verbosely."""
        common = {
            "ansible_user": "ann",
            "ansible_ssh_common_args": " ".join(self.ssh_options),
            "ansible_python_interpreter": "/usr/bin/python3",
            **self.variables,
            **variables,
        }
        inventory = self.folder / "inventory.json"
        inventory.write_text(json.dumps({"hedgerow": {"hosts": self.hosts, "vars": common}}))
        return ["ansible-playbook", "-i", str(inventory), "-vvv", "--diff", playbook, *options]

    def play(self, playbook: str, *options: str, refusal: str = "", **variables: Any) -> Run:
        """Runs a playbook, which must succeed, or fail with `refusal`."""
        run = self.attempt(*self.command(playbook, *options, **variables))
        self.outputs.append(run.output)
        (self.folder / f"run-{len(self.outputs)}.log").write_text(run.output)
        assert (run.code != 0) == bool(refusal), run.errors() or run.output[-3000:]
        assert refusal in run.errors(), run.errors()
        return run

    def site(self, *options: str, refusal: str = "", **variables: Any) -> Run:
        return self.play("hedgerow.storage.site", *options, refusal=refusal, **variables)

    def tasks(self, tasks: list[Json], host: str = "localhost") -> list[Json]:
        """Runs these tasks, failing or not, and returns their results."""
        results = self.folder / "results.json"
        names = [f"result_{index}" for index in range(len(tasks))]
        steps = [
            {**task, "register": name, "ignore_errors": True}
            for task, name in zip(tasks, names, strict=True)
        ]
        content = "{{ [" + ", ".join(names) + "] | to_json }}"
        save = {"copy": {"content": content, "dest": str(results)}}
        steps.append({**save, "delegate_to": "localhost", "become": False})
        api = {
            "api_url": "https://10.0.0.102:7480",
            "api_token": "{{ lookup('file', 'hedgerow-secrets/token') }}",
            "ca_file": f"{self.secrets}/ca.pem",
        }
        play = {
            "hosts": host,
            "gather_facts": False,
            "become": host != "localhost",
            "collections": ["hedgerow.storage"],
            "module_defaults": {"group/hedgerow.storage.api": api},
            "tasks": steps,
        }
        (self.folder / "tasks.yml").write_text(json.dumps([play], indent=1))
        self.play("tasks.yml")
        return list(json.loads(results.read_text()))
