package bench

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"shoal.dev/shoal/lab/gitserver"
)

// roundTrip is that of a laptop on another continent.
const roundTrip = 100 * time.Millisecond

// sshdCommand serves one login on its standard input. The user and the folder that sshd needs exist only for it.
const sshdCommand = `mount -t tmpfs none /run && mkdir -m 755 /run/sshd && mount --bind passwd /etc/passwd &&
LD_LIBRARY_PATH=$(echo "$1"/usr/lib/*-gnu) exec "$1/usr/sbin/sshd" -i -f /dev/null -h "$PWD/key" \
	-o AuthorizedKeysFile="$PWD/key.pub" -o StrictModes=no -o PasswordAuthentication=no -o SetEnv=PATH="$2"`

// sshWrapper is the laptop's ssh. The default key exchange would take a quarter of a second of CPU time, and so make
// the deploy's share look smaller.
const sshWrapper = `#!/bin/sh
exec /usr/bin/ssh -F /dev/null -i key -o BatchMode=yes -o IdentityAgent=none -o UserKnownHostsFile=known_hosts \
	-o HostKeyAlias=bench -o KexAlgorithms=curve25519-sha256 "$@"
`

var sshStackSizes = []int{5, 50}

// prepareSSH writes what OpenSSH needs, and deploys a stack of each size.
func prepareSSH(ctx context.Context, tb *testbed, _ *Report) error {
	key, keyText := gitserver.NewKey()
	public := string(ssh.MarshalAuthorizedKey(key.PublicKey()))
	files := map[string]string{
		"key":         keyText,
		"key.pub":     public,
		"known_hosts": "bench " + public,
		"passwd":      "root:*:0:0::/:/bin/sh\nsshd:*:60000:65534::/run/sshd:/bin/false\n",
		"ssh":         sshWrapper,
	}

	setUp := "chmod 700 key ssh"
	for _, size := range sshStackSizes {
		compose := fmt.Sprintf("name: app%d\nservices:\n", size)
		for i := range size {
			compose += fmt.Sprintf("  s%d: {image: '%s'}\n", i, helloImage)
		}
		files[fmt.Sprintf("%d.yaml", size)] = compose
		setUp += fmt.Sprintf(" && shoal -H unix://%s deploy -f %d.yaml", tb.host(1).Socket, size)
	}

	for name, text := range files {
		if err := tb.writeAppFile(name, text); err != nil {
			return err
		}
	}
	_, err := tb.timeOnLaptop(ctx, setUp)
	return err
}

// measureSSH times an unchanged deploy beside a bare login, over a slow link.
func measureSSH(ctx context.Context, tb *testbed, r *Report, _ int) error {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer l.Close()
	go tb.serveSSH(ctx, l)

	host := "ssh://root@" + l.Addr().String()
	login, err := tb.timeOnLaptop(ctx, "ssh "+host+" true")
	if err != nil {
		return err
	}
	r.record("ssh HOST true, with a round trip of 100 ms", "s", login.Seconds())

	for _, size := range sshStackSizes {
		took, err := tb.timeOnLaptop(ctx, fmt.Sprintf("shoal -H %s%s deploy -f %d.yaml", host, tb.host(1).Socket, size))
		if err != nil {
			return err
		}
		r.record(fmt.Sprintf("unchanged deploy of %d services over SSH", size), "logins", float64(took)/float64(login))
	}
	return nil
}

func (tb *testbed) timeOnLaptop(ctx context.Context, script string) (time.Duration, error) {
	cmd := exec.CommandContext(ctx, "sh", "-c", script)
	cmd.Dir = tb.appDir()
	path := strings.Join([]string{cmd.Dir, filepath.Dir(tb.ownClient()), os.Getenv("PATH")}, ":")
	cmd.Env = []string{"HOME=" + cmd.Dir, "PATH=" + path}

	begin := time.Now()
	if out, err := cmd.CombinedOutput(); err != nil {
		return 0, fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return time.Since(begin), nil
}

// serveSSH runs sshd for each connection until l is closed. The client reports its failures.
func (tb *testbed) serveSSH(ctx context.Context, l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}

		go func() {
			defer conn.Close()
			time.Sleep(roundTrip) // TCP's handshake

			cmd := exec.CommandContext(ctx, "unshare", "--mount", "sh", "-c", sshdCommand, "sh",
				filepath.Join(tb.lab.Root, "bin", "sshd"), filepath.Dir(tb.ownClient()))
			cmd.Dir = tb.appDir()
			in, _ := cmd.StdinPipe()
			out, _ := cmd.StdoutPipe()
			if cmd.Start() == nil {
				go copyLate(in, conn)
				copyLate(conn, out)
				_ = cmd.Wait()
			}
		}()
	}
}

// copyLate passes on what it reads after half a round trip, as netem would, which not every kernel has.
func copyLate(to io.WriteCloser, from io.Reader) {
	defer to.Close()

	type piece struct {
		data []byte
		due  time.Time
	}
	underWay := make(chan piece, 1024)
	go func() {
		defer close(underWay)
		for {
			data := make([]byte, 32<<10)
			n, err := from.Read(data)
			underWay <- piece{data[:n], time.Now().Add(roundTrip / 2)}
			if err != nil {
				return
			}
		}
	}()

	for p := range underWay {
		time.Sleep(time.Until(p.due))
		_, _ = to.Write(p.data) // the other direction ends too
	}
}
