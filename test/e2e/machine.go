package e2e

import (
	"context"
	_ "embed"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/lab"
)

// machineScript is the init script of a fake cloud machine. It overlays this machine's files, has a private /run and
// /var/lib/shoal, and provides a minimal systemctl for the user data.
//
//go:embed testdata/machine.sh
var machineScript string

// BootTimeout limits a machine's boot, including its user data.
const BootTimeout = 30 * time.Second

// MachineScriptPath returns the path of the init script of a host that was booted as a machine.
func MachineScriptPath(h lab.Host) string { return filepath.Join(h.Dir, "machine") }

// BootMachine boots host n with the user data, as cloud-init would, and waits until that has run.
func BootMachine(ctx context.Context, l *lab.Lab, n int, zone, userData string) error {
	script, err := UserScript(userData, zone)
	if err != nil {
		return err
	}

	return BootWithScript(ctx, l, n, script)
}

// BootWithScript boots host n as a machine and waits until a shell script has run on it.
func BootWithScript(ctx context.Context, l *lab.Lab, n int, script string) error {
	h := l.Host(n)
	if err := os.RemoveAll(h.Socket); err != nil {
		return err
	}
	if err := os.Symlink(filepath.Join(h.Run, "shoal.sock"), h.Socket); err != nil {
		return err
	}

	text := strings.NewReplacer("@DIR@", h.Dir, "@RUN@", h.Run, "@DATA@", h.Data, "@PIDFILE@", h.PIDFile,
		"@NAME@", h.Name, "@CGROUP@", lab.CgroupRoot(), "@LOG@", h.Log, "@REGISTRY@", lab.Registry,
		"@USERDATA@", base64.StdEncoding.EncodeToString([]byte(script))).Replace(machineScript)
	if err := os.WriteFile(MachineScriptPath(h), []byte(text), 0o755); err != nil {
		return err
	}

	return l.Boot(ctx, n, MachineScriptPath(h), func(context.Context) error {
		_, err := os.Stat(filepath.Join(h.Dir, "booted"))
		return err
	})
}

// AllowUnoptimized lets `make install` take the programs that `make test` has built.
const AllowUnoptimized = "SHOAL_INSTALL_UNOPTIMIZED=1"

// BootAll boots every machine from dist/cloud-init.yaml, each as a separate swarm.
func (tl *TestLab) BootAll() {
	tl.T.Helper()
	dir := tl.T.TempDir()
	archive := filepath.Join(dir, "shoal.tar")
	for _, args := range [][]string{
		{"env", AllowUnoptimized, "make", "-s", "install", "DESTDIR=" + filepath.Join(dir, "root")},
		{"tar", "-cf", archive, "-C", filepath.Join(dir, "root"), "etc/systemd", "usr"},
	} {
		cmd := exec.CommandContext(tl.T.Context(), args[0], args[1:]...)
		cmd.Dir = tl.Root
		if out, err := cmd.CombinedOutput(); err != nil {
			tl.T.Fatalf("%s: %v\n%s", args, err, out)
		}
	}

	template, err := os.ReadFile(filepath.Join(tl.Root, "dist", "cloud-init.yaml"))
	if err != nil {
		tl.T.Fatal(err)
	}

	userData := strings.Replace(string(template), "SOURCE=", "SOURCE=file://"+archive, 1)
	hosts, err := tl.Hosts()
	if err != nil {
		tl.T.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(tl.T.Context(), BootTimeout)
	defer cancel()
	g, ctx := errgroup.WithContext(ctx)
	for _, h := range hosts {
		g.Go(func() error { return BootMachine(ctx, tl.Lab, h.N, "zone-a", userData) })
	}

	if err := g.Wait(); err != nil {
		tl.T.Fatal(err)
	}
}

var jinjaVariable = regexp.MustCompile(`{{ *([a-z0-9_.]+) *}}`)

// UserScript converts a cloud-config into a shell script that does what cloud-init would: it expands the template,
// writes the files and runs the commands. Packages are assumed to be installed.
func UserScript(userData, zone string) (string, error) {
	if !strings.HasPrefix(userData, "## template: jinja\n#cloud-config\n") {
		return "", errors.New("this is no template of a cloud-config")
	}

	var unknown []string
	filled := jinjaVariable.ReplaceAllStringFunc(userData, func(v string) string {
		if name := jinjaVariable.FindStringSubmatch(v)[1]; name != "v1.availability_zone" {
			unknown = append(unknown, name)
		}

		return zone
	})
	if len(unknown) > 0 {
		return "", fmt.Errorf("unknown variables: %v", unknown)
	}

	var config struct {
		Packages   []string
		WriteFiles []struct{ Path, Permissions, Content string } `yaml:"write_files"`
		Run        []string                                      `yaml:"runcmd"`
	}
	dec := yaml.NewDecoder(strings.NewReader(filled))
	dec.KnownFields(true)
	if err := dec.Decode(&config); err != nil {
		return "", err
	}

	var b strings.Builder
	for _, f := range config.WriteFiles {
		mode := f.Permissions
		if mode == "" {
			mode = "0644"
		}

		fmt.Fprintf(&b, "mkdir -p %s\necho %s | base64 -d >%s\nchmod %s %s\n", filepath.Dir(f.Path),
			base64.StdEncoding.EncodeToString([]byte(f.Content)), f.Path, mode, f.Path)
	}

	for _, r := range config.Run {
		b.WriteString(r + "\n")
	}

	return b.String(), nil
}
