// vcenter CERTIFICATE KEY: govmomi's simulator, which prints its address and runs until killed.
//
// The simulator has the inventory, sessions and NFS datastores. It lacks the extension manager,
// iSCSI and VMFS, so this file adds them after the API reference. A rescan really logs in.
package main

import (
	"crypto/tls"
	"fmt"
	"net/url"
	"os"
	"os/exec"

	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/methods"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/soap"
	"github.com/vmware/govmomi/vim25/types"
)

// extensions holds at most one extension.
type extensions struct{ mo.ExtensionManager }

func (m *extensions) FindExtension(r *types.FindExtension) soap.HasFault {
	found := &types.FindExtensionResponse{}
	if len(m.ExtensionList) > 0 && m.ExtensionList[0].Key == r.ExtensionKey {
		found.Returnval = &m.ExtensionList[0]
	}
	return &methods.FindExtensionBody{Res: found}
}

func (m *extensions) RegisterExtension(r *types.RegisterExtension) soap.HasFault {
	if len(m.ExtensionList) > 0 {
		return &methods.RegisterExtensionBody{Fault_: simulator.Fault("", &types.InvalidArgument{})}
	}
	m.ExtensionList = []types.Extension{r.Extension}
	return &methods.RegisterExtensionBody{Res: &types.RegisterExtensionResponse{}}
}

func (m *extensions) UpdateExtension(r *types.UpdateExtension) soap.HasFault {
	m.ExtensionList[0] = r.Extension
	return &methods.UpdateExtensionBody{Res: &types.UpdateExtensionResponse{}}
}

func (m *extensions) UnregisterExtension(*types.UnregisterExtension) soap.HasFault {
	m.ExtensionList = m.ExtensionList[1:]
	return &methods.UnregisterExtensionBody{Res: &types.UnregisterExtensionResponse{}}
}

// formatted has the datastore on each LUN. A LUN is named after its target.
var formatted = map[string]types.ManagedObjectReference{}

type storage struct {
	mo.HostStorageSystem
	host    *mo.HostSystem
	adapter types.HostInternetScsiHba
}

func (s *storage) UpdateSoftwareInternetScsiEnabled(
	r *types.UpdateSoftwareInternetScsiEnabled,
) soap.HasFault {
	s.adapter.Device, s.adapter.IsSoftwareBased = "vmhba65", true
	s.adapter.IScsiName = "iqn.1998-01.com.vmware:" + s.host.Self.Value
	s.StorageDeviceInfo.SoftwareInternetScsiEnabled = r.Enabled
	s.StorageDeviceInfo.HostBusAdapter = []types.BaseHostHostBusAdapter{&s.adapter}
	done := &types.UpdateSoftwareInternetScsiEnabledResponse{}
	return &methods.UpdateSoftwareInternetScsiEnabledBody{Res: done}
}

func (s *storage) AddInternetScsiStaticTargets(r *types.AddInternetScsiStaticTargets) soap.HasFault {
	s.adapter.ConfiguredStaticTarget = append(s.adapter.ConfiguredStaticTarget, r.Targets...)
	done := &types.AddInternetScsiStaticTargetsResponse{}
	return &methods.AddInternetScsiStaticTargetsBody{Res: done}
}

func (s *storage) UpdateInternetScsiAuthenticationProperties(
	r *types.UpdateInternetScsiAuthenticationProperties,
) soap.HasFault {
	for i, target := range s.adapter.ConfiguredStaticTarget {
		if target.IScsiName == r.TargetSet.StaticTargets[0].IScsiName {
			s.adapter.ConfiguredStaticTarget[i].AuthenticationProperties = &r.AuthenticationProperties
		}
	}
	done := &types.UpdateInternetScsiAuthenticationPropertiesResponse{}
	return &methods.UpdateInternetScsiAuthenticationPropertiesBody{Res: done}
}

func (s *storage) RescanHba(*types.RescanHba) soap.HasFault {
	info, seen := s.StorageDeviceInfo, types.HostScsiTopologyInterface{}
	info.ScsiLun = nil
	for _, target := range s.adapter.ConfiguredStaticTarget {
		name, login := target.IScsiName, ""
		if chap := target.AuthenticationProperties; chap != nil {
			login = chap.ChapName + "%" + chap.ChapSecret + "@"
		}
		lun := fmt.Sprintf("iscsi://%s%s:%d/%s/0", login, target.Address, target.Port, name)
		if exec.Command("iscsi-inq", "-i", s.adapter.IScsiName, lun).Run() != nil {
			continue
		}
		disk := &types.HostScsiDisk{DevicePath: name}
		disk.Key, disk.CanonicalName, disk.OperationalState = name, name, []string{"ok"}
		info.ScsiLun = append(info.ScsiLun, disk)
		seen.Target = append(seen.Target, types.HostScsiTopologyTarget{
			Lun:       []types.HostScsiTopologyLun{{ScsiLun: name}},
			Transport: &types.HostInternetScsiTargetTransport{IScsiName: name},
		})
	}
	info.ScsiTopology = &types.HostScsiTopology{Adapter: []types.HostScsiTopologyInterface{seen}}
	return &methods.RescanHbaBody{Res: &types.RescanHbaResponse{}}
}

func (s *storage) RescanVmfs(*types.RescanVmfs) soap.HasFault {
	for _, lun := range s.StorageDeviceInfo.ScsiLun {
		datastore, found := formatted[lun.GetScsiLun().CanonicalName]
		if found && simulator.FindReference(s.host.Datastore, datastore) == nil {
			s.host.Datastore = append(s.host.Datastore, datastore)
		}
	}
	return &methods.RescanVmfsBody{Res: &types.RescanVmfsResponse{}}
}

type datastores struct{ simulator.HostDatastoreSystem }

func (d *datastores) QueryVmfsDatastoreCreateOptions(
	r *types.QueryVmfsDatastoreCreateOptions,
) soap.HasFault {
	spec := &types.VmfsDatastoreCreateSpec{}
	spec.Vmfs.Extent.DiskName = r.DevicePath
	options := []types.VmfsDatastoreOption{{Info: &types.VmfsDatastoreBaseOption{}, Spec: spec}}
	offered := &types.QueryVmfsDatastoreCreateOptionsResponse{Returnval: options}
	return &methods.QueryVmfsDatastoreCreateOptionsBody{Res: offered}
}

func (d *datastores) CreateVmfsDatastore(r *types.CreateVmfsDatastore) soap.HasFault {
	vmfs, datastore := r.Spec.Vmfs, &simulator.Datastore{}
	datastore.Name = vmfs.VolumeName
	extents := []types.HostScsiDiskPartition{vmfs.Extent}
	datastore.Info = &types.VmfsDatastoreInfo{Vmfs: &types.HostVmfsVolume{Extent: extents}}
	made := simulator.Map.Put(datastore).Reference()
	formatted[vmfs.Extent.DiskName] = made
	d.Host.Datastore = append(d.Host.Datastore, made)
	return &methods.CreateVmfsDatastoreBody{Res: &types.CreateVmfsDatastoreResponse{Returnval: made}}
}

func main() {
	model := simulator.VPX()
	model.Machine, model.Datastore = 0, 0
	certificate, err := tls.LoadX509KeyPair(os.Args[1], os.Args[2])
	if err == nil {
		err = model.Create()
	}
	if err != nil {
		panic(err)
	}
	manager := &extensions{}
	manager.Self = *model.ServiceContent.ExtensionManager
	simulator.Map.Put(manager)
	for _, entity := range simulator.Map.All("HostSystem") {
		host := &entity.(*simulator.HostSystem).HostSystem
		iscsi, vmfs := &storage{host: host}, &datastores{}
		iscsi.Self, vmfs.Self = *host.ConfigManager.StorageSystem, *host.ConfigManager.DatastoreSystem
		iscsi.StorageDeviceInfo, vmfs.Host = &types.HostStorageDeviceInfo{}, host
		simulator.Map.Put(iscsi)
		simulator.Map.Put(vmfs)
	}
	model.Service.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}}
	model.Service.Listen = &url.URL{Host: "127.0.0.1:0", User: url.UserPassword("admin", "secret")}
	fmt.Println(model.Service.NewServer().URL.Host)
	select {}
}
