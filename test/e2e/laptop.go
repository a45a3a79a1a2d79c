package e2e

import (
	"bytes"
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
)

// SSHDScript starts an SSH server on a machine.
//
//go:embed testdata/sshd.sh
var SSHDScript string

// sshConfig is the laptop's. It knows every machine's host key, except under the name "stranger".
const sshConfig = `Host stranger
	HostName 198.18.0.1
	HostKeyAlias stranger
Host behind
	HostName 198.18.0.3
	ProxyJump root@198.18.0.1
Host *
	BatchMode yes
	HostKeyAlias lab
	IdentityAgent none
	IdentityFile %[1]s/key
	UserKnownHostsFile %[1]s/known_hosts
	KexAlgorithms curve25519-sha256
`

// LaptopTimeout limits a command on the laptop.
const LaptopTimeout = 5 * time.Minute

// Laptop is the outside client with what a user of `shoal up` has: ssh, a key, and the client with its machines
// directory.
type Laptop struct{ *TestLab }

// LaptopDir returns the directory of the laptop's programs and files.
func LaptopDir(l *lab.Lab) string { return filepath.Join(l.Dir(), "laptop") }

// BootBare is like BootSSH, and gives the laptop a release to install.
func (tl *TestLab) BootBare(count int) Laptop {
	tl.T.Helper()
	lt := tl.BootSSH(count)
	lt.Pack(filepath.Join(tl.Root, "bin"), lt.Version(), "machines")
	return lt
}

// BootSSH boots the first hosts as machines that run sshd and have no Shoal.
func (tl *TestLab) BootSSH(count int) Laptop {
	tl.T.Helper()
	sshd := filepath.Join(tl.Root, "bin", "sshd")
	if _, err := os.Stat(sshd); err != nil {
		need.Missing(tl.T, "make bin/sshd fetches sshd and sudo: %v", err)
	}

	lt, dir := Laptop{tl}, LaptopDir(tl.Lab)
	lt.WriteFile("ssh_config", fmt.Appendf(nil, sshConfig, dir))
	lt.WriteFile("ssh", fmt.Appendf(nil, "#!/bin/sh\nexec /usr/bin/ssh -F %s/ssh_config \"$@\"\n", dir))
	lt.Run(`ssh-keygen -q -t ed25519 -N '' -f key && echo "lab $(cat key.pub)" >known_hosts && cp "$ROOT/bin/shoal" .`)

	script := fmt.Sprintf("SSHD=%q KEY=%q\n%s", sshd, filepath.Join(dir, "key"), SSHDScript)
	g, ctx := errgroup.WithContext(tl.T.Context())
	for n := 1; n <= count; n++ {
		g.Go(func() error { return BootWithScript(ctx, tl.Lab, n, script) })
	}

	if err := g.Wait(); err != nil {
		tl.T.Fatal(err)
	}

	return lt
}

// WriteFile writes an executable file into the laptop's home directory.
func (lt Laptop) WriteFile(name string, data []byte) {
	lt.T.Helper()
	path := filepath.Join(LaptopDir(lt.Lab), name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		lt.T.Fatal(err)
	}
	if err := os.WriteFile(path, data, 0o755); err != nil {
		lt.T.Fatal(err)
	}
}

// Version returns the version of the laptop's client.
func (lt Laptop) Version() string {
	return strings.TrimPrefix(lt.Run("shoal --version"), "Shoal version ")
}

// Pack makes an archive of the programs in bin, in the laptop's directory out.
func (lt Laptop) Pack(bin, version, out string) {
	lt.T.Helper()
	lt.Run(fmt.Sprintf(
		`out=$PWD/%s && cd "$ROOT" && bin/pack -bin %q -fast -formats tar.zst -version %s -out "$out" linux/%s`,
		out, bin, version, runtime.GOARCH))
}

// DaemonWithVersion returns the built daemon with another version of the same length, much faster than the linker.
func (lt Laptop) DaemonWithVersion(version string) []byte {
	lt.T.Helper()
	built, err := os.ReadFile(filepath.Join(lt.Root, "bin", "shoald"))
	if err != nil {
		lt.T.Fatal(err)
	}

	// The linker ends the version with a zero byte, which tells it from other strings that contain 1.2.3.
	return bytes.ReplaceAll(built, []byte(lt.Version()+"\x00"), []byte(version+"\x00"))
}

// PackNewer makes a release of a higher version in the directory out, and returns the version. Its daemon is script, if
// that is not empty.
func (lt Laptop) PackNewer(out, script string) string {
	lt.T.Helper()
	newer := "9" + lt.Version()[1:]

	daemon := []byte(script)
	if script == "" {
		daemon = lt.DaemonWithVersion(newer)
	}

	lt.WriteFile(out+"-bin/shoald", daemon)
	lt.Run(`for p in $(ls -I internal -I shoal-cloud -I shoald "$ROOT/cmd"); do cp "$ROOT/bin/$p" ` +
		out + `-bin; done`)
	lt.Pack(filepath.Join(LaptopDir(lt.Lab), out+"-bin"), newer, out)
	return newer
}

// ShellCommand returns a shell command on the laptop. $ROOT is the repository.
func (lt Laptop) ShellCommand(ctx context.Context, script string) *exec.Cmd {
	cmd := lt.Command(ctx, 0, "sh", "-c", script)
	cmd.Dir = LaptopDir(lt.Lab)
	cmd.Env = []string{"PATH=" + cmd.Dir + ":" + os.Getenv("PATH"), "HOME=" + cmd.Dir, "ROOT=" + lt.Root}
	return cmd
}

// Expect runs a script, and checks its exit code and that its output contains all of words.
func (lt Laptop) Expect(code int, script string, words ...string) string {
	lt.T.Helper()
	ctx, cancel := context.WithTimeout(lt.T.Context(), LaptopTimeout)
	defer cancel()

	began := time.Now()
	cmd := lt.ShellCommand(ctx, script)
	out, err := cmd.CombinedOutput()
	lt.T.Logf("%.1f s: %s\n%s", time.Since(began).Seconds(), script, out)
	if cmd.ProcessState.ExitCode() != code {
		lt.T.Fatalf("want exit code %d, got: %v", code, err)
	}

	for _, word := range words {
		if !bytes.Contains(out, []byte(word)) {
			lt.T.Errorf("the output lacks %q", word)
		}
	}

	return strings.TrimSpace(string(out))
}

// Run is expect for a script that must succeed.
func (lt Laptop) Run(script string, words ...string) string {
	lt.T.Helper()
	return lt.Expect(0, script, words...)
}

// OnMachine runs a script as root on machine n. It must succeed.
func (lt Laptop) OnMachine(n int, script string, words ...string) string {
	lt.T.Helper()
	return lt.Run(fmt.Sprintf("ssh root@%s sh -e <<'EOF'\n%s\nEOF", lt.Host(n).Addr, script), words...)
}
