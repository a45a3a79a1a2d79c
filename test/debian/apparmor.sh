# The default AppArmor profile, and the carried runc. checks.sh sources this.
open_socket() { aa-exec -p docker-default -- python3 -c "import socket; socket.socket($1); print('opened')"; }
crypto='socket.AF_ALG, socket.SOCK_SEQPACKET'

check "the runtime is the release's" shoal-runc shoal info --format '{{(index .Runtimes "runc").Path}}'

shoal run -d --name guarded --security-opt no-new-privileges busybox:latest sleep 100000 >/dev/null
check "no-new-privileges goes to runc" runc shoal inspect guarded --format '{{.HostConfig.Runtime}}'
check "whose processes can signal each other" signaled shoal exec guarded sh -c 'kill -CONT 1 && echo signaled'
check "the profile allows Unix sockets" opened open_socket socket.AF_UNIX
check "and denies the kernel's cryptography" "Permission denied" open_socket "$crypto"

echo 'profile docker-default flags=(attach_disconnected) { file, network, capability, signal, ptrace, }' |
	apparmor_parser --replace --skip-cache
check "an older profile allows that" opened open_socket "$crypto"
must systemctl restart shoal
check "until the daemon starts" "Permission denied" open_socket "$crypto"
check "and running containers are under the new one" "docker-default (enforce)" \
	shoal exec guarded cat /proc/1/attr/current
shoal rm -f guarded >/dev/null
