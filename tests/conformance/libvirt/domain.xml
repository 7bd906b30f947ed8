<!-- The guest of the jobs `libvirt*`. Its disk and its agent's channel come from the manual. -->
<domain type='qemu'>
  <name>vm1</name>
  <memory unit='MiB'>256</memory>
  <os>
    <type arch='x86_64' machine='pc'>hvm</type>
    <kernel>/boot/vmlinuz</kernel>
    <initrd>/boot/initrd.img</initrd>
    <cmdline>root=/dev/vda rw init=/sbin/vm console=ttyS0 quiet panic=-1 mitigations=off tsc=reliable no_timer_check -- boot</cmdline>
  </os>
  <features><acpi/></features>
  <on_reboot>destroy</on_reboot>
  <devices>
    <serial type='null'><log file='/var/log/libvirt/console.log' append='on'/></serial>
    <controller type='usb' model='none'/>
    <memballoon model='none'/>
  </devices>
</domain>
