package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/test/need"
)

// withSELinux turns SELinux on. Its semodule keeps a list of names, and refuses Shoal's module without the package's.
func (m *fakeMachine) withSELinux() *fakeMachine {
	m.write("/sys/fs/selinux/enforce", "1")
	m.write("/usr/bin/dnf", "")

	var modules []string
	m.run = func(ctx context.Context, args ...string) (string, error) {
		out, err := m.runCommand(ctx, args...)
		switch line := strings.Join(args, " "); {
		case line == "dnf install -y container-selinux":
			modules = append(modules, "container")
		case line == "semodule --list-modules":
			return strings.Join(modules, "\n"), nil
		case line == "semodule --remove shoal":
			modules = slices.DeleteFunc(modules, func(name string) bool { return name == "shoal" })
		case args[0] == "semodule" && !slices.Contains(modules, "container"):
			return "", errors.New("Failed to resolve filecon statement")
		case args[0] == "semodule":
			modules = append(modules, "shoal")
		}

		return out, err
	}

	return m
}

// wantCommands checks the commands that match a pattern, and forgets all.
func (m *fakeMachine) wantCommands(pattern string, want ...string) {
	m.t.Helper()
	matches := regexp.MustCompile(pattern).MatchString
	got := slices.DeleteFunc(m.commands, func(line string) bool { return !matches(line) })
	if !slices.Equal(got, want) {
		m.t.Errorf("got the commands\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}

	m.commands = nil
}

func TestInstallationLabelsBeforeTheStart(t *testing.T) {
	const (
		changes  = `selinux|semodule --[ir]|restorecon|setenforce|restart`
		load     = "semodule --install etc/shoal/shoal.cil"
		programs = "restorecon usr/local/bin/containerd-shim-shoal-v1 usr/local/bin/shoald usr/local/bin/shoal"
		restart  = "systemctl restart shoal"
	)

	m := newFakeMachine(t)
	check(t, m.install("1"))
	m.wantCommands(changes, restart)

	m.withSELinux()
	check(t, m.install("2"))
	m.wantCommands(changes, "dnf install -y container-selinux", load,
		"restorecon -R -x -i var/lib/shoal run/shoal run/shoal.sock", programs, programs, restart)

	check(t, m.install("3"))
	m.wantCommands(changes, programs, programs, restart)

	m.write(configFile, `{"data-root": "/data/shoal"}`)
	check(t, m.LoadPolicyModule(t.Context()))
	m.wantCommands(changes, load, "restorecon -R -x -i data/shoal run/shoal run/shoal.sock", programs)
	if !m.exists("/data/shoal") {
		t.Error("the daemon would create its data root with the label of /data")
	}

	check(t, m.RemovePolicyModule(t.Context()))
	check(t, m.RemovePolicyModule(t.Context()))
	m.wantCommands(changes, "semodule --remove shoal")
}

func TestPolicyModuleFailures(t *testing.T) {
	m := newFakeMachine(t).withSELinux()
	check(t, os.Remove(m.path("/usr/bin/dnf")))
	check(t, m.install("1"))
	wantError(t, m.LoadPolicyModule(t.Context()), "needs the package container-selinux")

	// The labels are applied again if that was interrupted.
	m.write("/usr/bin/dnf", "")
	check(t, m.install("2"))
	m.write(policyPending, "")
	m.commands = nil
	check(t, m.LoadPolicyModule(t.Context()))
	m.wantCommands("restorecon -R", "restorecon -R -x -i var/lib/shoal run/shoal run/shoal.sock")

	m.write(configFile, `{"data-root": "/home/"}`)
	wantError(t, m.LoadPolicyModule(t.Context()), "cannot label /home")
	m.wantCommands("restorecon|--install")
}

// containerModule stands in for container-selinux, which Debian lacks. It declares the types that Shoal names, and has
// the two kinds of file context that meet Shoal's.
const containerModule = `
(type container_runtime_exec_t) (roletype object_r container_runtime_exec_t)
(type container_var_lib_t)      (roletype object_r container_var_lib_t)
(type container_var_run_t)      (roletype object_r container_var_run_t)
(typeattributeset file_type (container_runtime_exec_t container_var_lib_t container_var_run_t))
(filecon "/usr/s?bin/containerd.*" file (system_u object_r container_runtime_exec_t ((s0) (s0))))
(filecon "/var/lib/docker(/.*)?" any (system_u object_r container_var_lib_t ((s0) (s0))))
`

// semanageConfig makes libsemanage use the unpacked programs.
const semanageConfig = `module-store = direct
expand-check = 0
compiler-directory = TOOLS/usr/libexec/selinux/hll
[setfiles]
path = TOOLS/sbin/setfiles
args = -q -c $@ $<
[end]
[sefcontext_compile]
path = TOOLS/usr/sbin/sefcontext_compile
args = $@
[end]
`

// TestPolicyModuleInRealStore has the real semodule build Debian's policy with Shoal's module, without loading it into
// a kernel, and asks for the label of each path.
func TestPolicyModuleInRealStore(t *testing.T) {
	if testing.Short() {
		t.Skip("builds a whole policy four times")
	}

	tools, err := filepath.Abs("../../../bin/selinux")
	check(t, err)
	policy, _ := filepath.Glob(tools + "/usr/share/selinux/default/*.pp.bz2")
	if len(policy) == 0 {
		need.Missing(t, "make bin/selinux fetches SELinux's tools and policy")
	}

	m := newFakeMachine(t)
	root, err := os.Getwd()
	check(t, err)
	check(t, os.CopyFS(m.path("/etc/selinux"), os.DirFS(tools+"/etc/selinux")))
	check(t, os.MkdirAll(m.path("/var/lib/selinux"), 0o755))
	m.write("/etc/selinux/semanage.conf", strings.ReplaceAll(semanageConfig, "TOOLS", tools))
	m.write("/sys/fs/selinux/enforce", "1")
	m.write("/container.cil", containerModule)

	m.run = func(ctx context.Context, args ...string) (string, error) {
		if args[0] != "semodule" {
			return m.runCommand(ctx, args...)
		}

		inRoot := []string{tools + "/usr/sbin/semodule", "--path", root, "--store", "default", "--noreload"}
		return runCommand(ctx, append(inRoot, args[1:]...)...)
	}

	_, err = m.run(t.Context(), append([]string{"semodule", "--install", "container.cil"}, policy...)...)
	check(t, err)

	wantLabels := func(labels [][3]string) {
		t.Helper()
		for _, l := range labels {
			got, err := runCommand(t.Context(), tools+"/usr/sbin/matchpathcon", "-N", "-n",
				"-f", m.path("/etc/selinux/default/contexts/files/file_contexts"), "-m", l[0], l[1])
			if want := fmt.Sprintf("system_u:object_r:%s:s0", l[2]); got != want {
				t.Errorf("%s: got %q (%v), want %s", l[1], got, err, want)
			}
		}
	}

	check(t, m.LoadPolicyModule(t.Context()))
	wantLabels([][3]string{
		{"file", "/usr/bin/shoald", runtimeType},
		{"file", "/usr/bin/shoal-runc", runtimeType},
		{"file", "/usr/bin/shoal-crun", runtimeType},
		{"file", "/usr/bin/containerd-shim-shoal-v1", runtimeType},
		{"file", "/usr/local/bin/shoald", runtimeType},
		{"file", "/usr/local/bin/shoal-runc", runtimeType},
		{"file", "/usr/local/bin/shoal", "bin_t"},
		{"dir", "/var/lib/shoal", dataType},
		{"file", "/var/lib/shoal/engine/volumes/db/_data/x", dataType},
		{"dir", "/var/lib/shoal-other", "var_lib_t"},
		{"dir", "/run/shoal", runType},
		{"sock_file", "/run/shoal/c/ttrpc", runType},
		{"sock_file", "/run/shoal.sock", runType},
		{"sock_file", "/var/run/shoal.sock", runType},
	})

	// A data root behind a link, whose name means something to regular expressions and to CIL.
	const disk = `/srv/a "b" (ü.+)`
	m.write(disk+"/x", "")
	check(t, os.Symlink(m.path(disk), m.path("/data")))
	m.write(configFile, `{"data-root": "/data/shoal"}`)
	check(t, m.LoadPolicyModule(t.Context()))
	wantLabels([][3]string{{"file", disk + "/shoal/engine-id", dataType}, {"file", disk + "/x", "var_t"}})

	check(t, m.RemovePolicyModule(t.Context()))
	wantLabels([][3]string{{"file", "/usr/bin/shoald", "bin_t"}})
}
