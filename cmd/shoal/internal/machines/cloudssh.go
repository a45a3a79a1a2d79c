package machines

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/internal/cloud"
)

const (
	// loginTimeout is how long a server that the cloud calls running may take to admit ssh.
	loginTimeout = 5 * time.Minute

	// The scripts of a server's change of its host key. Each may be repeated.
	generateHostKey = `key=/etc/ssh/shoal_host_key; ` +
		`{ [ -s $key.pub ] || { rm -f $key && ssh-keygen -q -t ed25519 -N "" -C "" -f $key; }; } && ` +
		`sync $key $key.pub && echo "` + marker + `$(cat $key.pub)" || echo "` + marker + `"`
	switchHostKey = `new=/etc/ssh/shoal_host_key used=/etc/ssh/ssh_host_ed25519_key; ` +
		`cp -p $new.pub $used.pub && cp -p $new $used.new && mv $used.new $used && sync $used /etc/ssh && ` +
		`kill -HUP "$(cat /run/sshd.pid)"; echo "` + marker + `$?"`

	// forgetCloud removes the key "cloud" from daemon.json. cloud-init has brought Python.
	forgetCloud = `sudo -n python3 -c 'import json, os; p = "/etc/shoal/daemon.json"; c = json.load(open(p)); ` +
		`c.pop("cloud", None); f = open(p + ".new", "w"); json.dump(c, f); f.close(); os.rename(f.name, p)' && ` +
		`sudo -n systemctl restart shoal; echo "` + marker + `$?"`
)

var (
	// publicKey matches a line of authorized_keys without options, and captures it without the comment.
	publicKey = regexp.MustCompile(`(?m)^((?:ssh|ecdsa|sk)-[\w@.-]+ AAAA[A-Za-z0-9+/]+=*)(?:\s|$)`)
	// knownHostsSetting captures the first file in the output of ssh -G, which does not quote the spaces in a path.
	knownHostsSetting = regexp.MustCompile(`(?m)^userknownhostsfile (.+?)(?: (?:[/~]|\w:).*?)?\r?$`)
)

func newServerTarget(s cloud.Server) target {
	return target{
		user: s.User,
		host: s.Address,
		role: swarm.NodeRole(s.Role),
		zone: s.Zone,
		port: defaultPort,
	}
}

// findPublicKey returns the key in a file or, without one, the user's usual key. It returns "" if the user has none.
func findPublicKey(ctx context.Context, file string) (string, error) {
	if file != "" {
		content, err := os.ReadFile(file)
		key := parsePublicKey(content)
		if err == nil && key == "" {
			err = fmt.Errorf("%s has no public SSH key: name a file that ends in .pub", file)
		}
		if err != nil {
			return "", fmt.Errorf("invalid --ssh-key: %w", err)
		}
		return key, nil
	}

	if home, err := os.UserHomeDir(); err == nil {
		for _, name := range []string{"id_ed25519.pub", "id_rsa.pub", "id_ecdsa.pub"} {
			if content, err := os.ReadFile(filepath.Join(home, ".ssh", name)); err == nil {
				return parsePublicKey(content), nil
			}
		}
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	listed, _ := exec.CommandContext(ctx, "ssh-add", "-L").Output() // it fails without an agent
	return parsePublicKey(listed), nil
}

// parsePublicKey returns the first key, or "".
func parsePublicKey(content []byte) string {
	if match := publicKey.FindSubmatch(content); match != nil {
		return string(match[1])
	}
	return ""
}

// Trust implements [cloud.Swarm]. It replaces the address's lines in known_hosts, because clouds reuse addresses.
func (*cloudRun) Trust(ctx context.Context, s cloud.Server, keys []string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	args := append([]string{"-G"}, newServerTarget(s).sshArgs()...)
	settings, err := exec.CommandContext(ctx, "ssh", args...).Output()
	if err != nil {
		return fmt.Errorf("reading the settings of ssh: %w; install an OpenSSH client", err)
	}

	file, err := findKnownHosts(settings)
	if err != nil || file == "" {
		return err
	}
	if err := replaceHostKeys(ctx, file, s.Address, keys); err != nil {
		return fmt.Errorf("adding the host key of %s to %s: %w", s.Address, file, err)
	}
	return nil
}

// findKnownHosts returns the file in which ssh keeps host keys, or "" if it keeps none.
func findKnownHosts(settings []byte) (string, error) {
	match := knownHostsSetting.FindSubmatch(settings)
	if match == nil || slices.Contains([]string{"none", os.DevNull}, string(match[1])) {
		return "", nil
	}

	belowHome, isInHome := strings.CutPrefix(string(match[1]), "~/")
	if !isInHome {
		return belowHome, nil
	}

	home, err := os.UserHomeDir()
	return filepath.Join(home, belowHome), err
}

// replaceHostKeys leaves it to ssh-keygen to find and remove lines, since their hosts may be hashed.
func replaceHostKeys(ctx context.Context, file, host string, keys []string) error {
	var known []string
	found, _ := exec.CommandContext(ctx, "ssh-keygen", "-F", host, "-f", file).Output() // it fails if it finds none
	for line := range strings.Lines(string(found)) {
		_, rest, _ := strings.Cut(line, " ")
		if key := parsePublicKey([]byte(rest)); key != "" {
			known = append(known, key)
		}
	}

	if slices.Equal(known, keys) {
		return nil
	}
	if len(known) > 0 {
		if out, err := exec.CommandContext(ctx, "ssh-keygen", "-R", host, "-f", file).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, bytes.TrimSpace(out))
		}
	}
	return appendHostKeys(file, host, keys)
}

func appendHostKeys(file, host string, keys []string) error {
	var lines []byte
	if content, _ := os.ReadFile(file); len(content) > 0 && !bytes.HasSuffix(content, []byte("\n")) {
		lines = []byte("\n")
	}
	for _, key := range keys {
		lines = fmt.Appendln(lines, host, key)
	}

	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}

	f, err := os.OpenFile(file, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}

	_, err = f.Write(lines)
	return errors.Join(err, f.Close())
}

// GenerateHostKey implements [cloud.Swarm].
func (*cloudRun) GenerateHostKey(ctx context.Context, s cloud.Server) (string, error) {
	key, err := runOnServer(ctx, s, generateHostKey)
	if err == nil && key == "" {
		err = errors.New("ssh-keygen cannot write a host key to /etc/ssh")
	}
	return key, err
}

// SwitchHostKey implements [cloud.Swarm].
func (*cloudRun) SwitchHostKey(ctx context.Context, s cloud.Server) error {
	status, err := runOnServer(ctx, s, switchHostKey)
	if err == nil && status != "0" {
		err = errors.New("cannot make sshd use its new host key")
	}
	return err
}

// prepareServer waits until a server admits ssh. A daemon refuses a drill while it may change things at AWS, so a
// drill's machines, which have passed their launch hook by now, lose that setting.
func (r *cloudRun) prepareServer(ctx context.Context, s cloud.Server) error {
	script := `echo "` + marker + `0"`
	if r.restore.IsDrill() && r.account.Provider == cloud.AWS {
		script = forgetCloud
	}

	status, err := runOnServer(ctx, s, script)
	if err == nil && status != "0" {
		err = errors.New(`cannot remove "cloud" from its daemon.json, as a drill needs`)
	}
	return err
}

// runOnServer waits until a server admits ssh, and returns the reply of a script.
func runOnServer(ctx context.Context, s cloud.Server, script string) (reply string, err error) {
	t := newServerTarget(s)
	var complaint bytes.Buffer
	err = cloud.Await(ctx, cloud.DefaultPause, loginTimeout, "a login", func() (bool, error) {
		complaint.Reset()
		session, err := startSSH(ctx, t, &complaint)
		if err != nil {
			return false, err
		}
		defer session.close()

		if _, err := session.readReply(); err != nil { // it may still boot, or have yet to install the keys
			return false, nil
		}

		reply, err = session.run(script, nil)
		return true, err
	})
	if err != nil {
		return "", fmt.Errorf("%w\n%sMake this work first: ssh %s",
			err, printable(complaint.String()), strings.Join(t.sshArgs(), " "))
	}
	return reply, nil
}
