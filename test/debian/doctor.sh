# The doctor's trials, with a real kernel, systemd and AppArmor. They must leave nothing behind.

shoal doctor >/tmp/doctor
check "the rules load, with the kernel's WireGuard" "with a bridge, VXLAN and WireGuard" cat /tmp/doctor
check "a container runs" "ran with shoal-runc and shoal-crun" cat /tmp/doctor
check "and is gone" "left: 0." sh -c 'echo "left: $({ shoal ps -a; shoal images; } | grep -c -e -trial)."'
