package lab_test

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

//go:embed testdata/sshd.sh
var sshdScript string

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

// laptopTimeout limits a command on the laptop.
const laptopTimeout = 5 * time.Minute

// laptop is the outside client with what a user of `shoal up` has: ssh, a key, and the client with its machines
// directory.
type laptop struct{ *testLab }

// laptopDir returns the directory of the laptop's programs and files.
func laptopDir(l *lab.Lab) string { return filepath.Join(l.Dir(), "laptop") }

// bootBare is like bootSSH, and gives the laptop a release to install.
func (tl *testLab) bootBare(count int) laptop {
	tl.t.Helper()
	lt := tl.bootSSH(count)
	lt.pack(filepath.Join(tl.Root, "bin"), lt.version(), "machines")
	return lt
}

// bootSSH boots the first hosts as machines that run sshd and have no Shoal.
func (tl *testLab) bootSSH(count int) laptop {
	tl.t.Helper()
	sshd := filepath.Join(tl.Root, "bin", "sshd")
	if _, err := os.Stat(sshd); err != nil {
		need.Missing(tl.t, "make bin/sshd fetches sshd and sudo: %v", err)
	}

	lt, dir := laptop{tl}, laptopDir(tl.Lab)
	lt.writeFile("ssh_config", fmt.Appendf(nil, sshConfig, dir))
	lt.writeFile("ssh", fmt.Appendf(nil, "#!/bin/sh\nexec /usr/bin/ssh -F %s/ssh_config \"$@\"\n", dir))
	lt.run(`ssh-keygen -q -t ed25519 -N '' -f key && echo "lab $(cat key.pub)" >known_hosts && cp "$ROOT/bin/shoal" .`)

	script := fmt.Sprintf("SSHD=%q KEY=%q\n%s", sshd, filepath.Join(dir, "key"), sshdScript)
	g, ctx := errgroup.WithContext(tl.t.Context())
	for n := 1; n <= count; n++ {
		g.Go(func() error { return bootWithScript(ctx, tl.Lab, n, script) })
	}

	if err := g.Wait(); err != nil {
		tl.t.Fatal(err)
	}

	return lt
}

func (lt laptop) writeFile(name string, data []byte) {
	lt.t.Helper()
	path := filepath.Join(laptopDir(lt.Lab), name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		lt.t.Fatal(err)
	}
	if err := os.WriteFile(path, data, 0o755); err != nil {
		lt.t.Fatal(err)
	}
}

func (lt laptop) version() string {
	return strings.TrimPrefix(lt.run("shoal --version"), "Shoal version ")
}

// pack makes an archive of the programs in bin, in the laptop's directory out.
func (lt laptop) pack(bin, version, out string) {
	lt.t.Helper()
	lt.run(fmt.Sprintf(`out=$PWD/%s && cd "$ROOT" && bin/pack -bin %q -fast -formats tar.zst -version %s -out "$out" linux/%s`,
		out, bin, version, runtime.GOARCH))
}

// daemonWithVersion returns the built daemon with another version of the same length, much faster than the linker.
func (lt laptop) daemonWithVersion(version string) []byte {
	lt.t.Helper()
	built, err := os.ReadFile(filepath.Join(lt.Root, "bin", "shoald"))
	if err != nil {
		lt.t.Fatal(err)
	}

	// The linker ends the version with a zero byte, which tells it from other strings that contain 1.2.3.
	return bytes.ReplaceAll(built, []byte(lt.version()+"\x00"), []byte(version+"\x00"))
}

// packNewer makes a release of a higher version in the directory out, and returns the version. Its daemon is script, if
// that is not empty.
func (lt laptop) packNewer(out, script string) string {
	lt.t.Helper()
	newer := "9" + lt.version()[1:]

	daemon := []byte(script)
	if script == "" {
		daemon = lt.daemonWithVersion(newer)
	}

	lt.writeFile(out+"-bin/shoald", daemon)
	lt.run(`for p in $(ls -I internal -I shoal-cloud -I shoald "$ROOT/cmd"); do cp "$ROOT/bin/$p" ` + out + `-bin; done`)
	lt.pack(filepath.Join(laptopDir(lt.Lab), out+"-bin"), newer, out)
	return newer
}

// command returns a shell command on the laptop. $ROOT is the repository.
func (lt laptop) command(ctx context.Context, script string) *exec.Cmd {
	cmd := lt.Command(ctx, 0, "sh", "-c", script)
	cmd.Dir = laptopDir(lt.Lab)
	cmd.Env = []string{"PATH=" + cmd.Dir + ":" + os.Getenv("PATH"), "HOME=" + cmd.Dir, "ROOT=" + lt.Root}
	return cmd
}

// expect runs a script, and checks its exit code and that its output contains all of words.
func (lt laptop) expect(code int, script string, words ...string) string {
	lt.t.Helper()
	ctx, cancel := context.WithTimeout(lt.t.Context(), laptopTimeout)
	defer cancel()

	began := time.Now()
	cmd := lt.command(ctx, script)
	out, err := cmd.CombinedOutput()
	lt.t.Logf("%.1f s: %s\n%s", time.Since(began).Seconds(), script, out)
	if cmd.ProcessState.ExitCode() != code {
		lt.t.Fatalf("want exit code %d, got: %v", code, err)
	}

	for _, word := range words {
		if !bytes.Contains(out, []byte(word)) {
			lt.t.Errorf("the output lacks %q", word)
		}
	}

	return strings.TrimSpace(string(out))
}

// run is expect for a script that must succeed.
func (lt laptop) run(script string, words ...string) string {
	lt.t.Helper()
	return lt.expect(0, script, words...)
}

// onMachine runs a script as root on machine n. It must succeed.
func (lt laptop) onMachine(n int, script string, words ...string) string {
	lt.t.Helper()
	return lt.run(fmt.Sprintf("ssh root@%s sh -e <<'EOF'\n%s\nEOF", lt.Host(n).Addr, script), words...)
}
