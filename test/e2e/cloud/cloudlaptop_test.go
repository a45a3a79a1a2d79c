package cloud_test

import (
	"fmt"
	"path/filepath"
	"strings"

	"shoal.dev/shoal/lab/cloudtest"
	"shoal.dev/shoal/test/e2e"
)

// defaultSSH is ssh without any configuration, for a user who answers no question. ssh would take the home folder from
// /etc/passwd, so its usual files are named. Each value of HOME is then a computer of its own.
const defaultSSH = `#!/bin/sh
case " $* " in *" -i "*) ;; *) set -- -o "IdentityFile=$HOME/.ssh/id_ed25519" "$@" ;; esac
[ -e "$HOME/ssh_defaults" ] || echo "UserKnownHostsFile $HOME/.ssh/known_hosts" >>"$HOME/ssh_defaults"
exec /usr/bin/ssh -F "$HOME/ssh_defaults" -o BatchMode=yes -o KexAlgorithms=curve25519-sha256 "$@"
`

// prepareLaptop gives the laptop shoal-cloud, ssh's defaults and a key under the usual name.
func (c *cloudLab) prepareLaptop() {
	c.WriteFile("ssh", []byte(defaultSSH))
	c.Run(`cp "$ROOT/bin/shoal-cloud" . && mkdir .ssh && cp key .ssh/id_ed25519 && cp key.pub .ssh/id_ed25519.pub`)
}

// startSSHD returns a script that admits only the keys which the account has given the machine.
func (c *cloudLab) startSSHD(m cloudtest.Machine) string {
	return fmt.Sprintf("SSHD=%q HOST_KEY=%s USER_KEYS='%s'\n%s\n",
		filepath.Join(c.Root, "bin", "sshd"), hostKeyPath, strings.Join(m.Keys, "\n"), e2e.SSHDScript)
}
