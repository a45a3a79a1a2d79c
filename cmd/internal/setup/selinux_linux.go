package setup

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

const (
	// policyPackage has the types that the module names, and all their rules.
	policyPackage = "container-selinux"
	policyModule  = "shoal"
	// policyFile is the source of the loaded module, whose name it gives.
	policyFile = "/etc/shoal/" + policyModule + ".cil"
	// policyPending marks a module that is not yet loaded, or whose labels are not yet applied.
	policyPending = policyFile + ".pending"

	runtimeType = "container_runtime_exec_t"
	dataType    = "container_var_lib_t"
	runType     = "container_var_run_t"
)

// labeledPrograms start containers, and so run as the container engine. The package has a pattern for containerd*,
// but whether that wins over the one for all of /usr/bin depends on the policy.
var labeledPrograms = []string{"containerd-shim-shoal-v1", "shoald", "shoal-runc", "shoal-crun"}

// hasSELinux reports whether SELinux is on, be it enforcing or permissive.
func (m *Machine) hasSELinux() bool { return m.exists("/sys/fs/selinux/enforce") }

// prepareSELinux brings the containers' policy and loads the module, before an installation puts programs in place. A
// failure does not stop that, since Shoal may work without labels; `shoal doctor` reports it.
func (m *Machine) prepareSELinux(ctx context.Context) {
	if !m.hasSELinux() {
		return
	}

	if !m.hasPolicyModule(ctx, "container") {
		_ = m.installPackages(ctx, policyPackage)
	}
	_ = m.LoadPolicyModule(ctx)
}

// LoadPolicyModule gives Shoal's files the labels that Docker's have, if SELinux is on. The module holds file contexts
// and no rule, and the mode stays as it is. A module that is current is left alone: loading it takes many seconds, and
// relabeling the data may take minutes.
func (m *Machine) LoadPolicyModule(ctx context.Context) error {
	if !m.hasSELinux() {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, InstallTimeout)
	defer cancel()

	places, err := m.readPlaces()
	if err != nil {
		return err
	}

	module := renderPolicyModule(places)
	loaded, _ := os.ReadFile(m.path(policyFile)) // missing at first
	if string(loaded) != module || m.exists(policyPending) || !m.hasPolicyModule(ctx, policyModule) {
		if err := m.replacePolicyModule(ctx, module, places); err != nil {
			return err
		}
	}

	return m.relabelPrograms(ctx)
}

func (m *Machine) replacePolicyModule(ctx context.Context, module string, p places) error {
	if err := replaceFile(m.path(policyPending), nil); err != nil {
		return err
	}
	if err := replaceFile(m.path(policyFile), []byte(module)); err != nil {
		return err
	}

	if _, err := m.run(ctx, "semodule", "--install", m.path(policyFile)); err != nil {
		return fmt.Errorf("cannot load Shoal's SELinux module, which needs the package %s\n%w", policyPackage, err)
	}

	// A new directory takes its parent's label. Only in /var/lib and /run does the policy give the daemon's their own.
	if err := os.MkdirAll(m.path(p.dataRoot), 0o700); err != nil {
		return err
	}

	// -x stays out of containers' file systems and volumes on file servers; -i skips what does not exist.
	_, err := m.run(ctx, "restorecon", "-R", "-x", "-i", m.path(p.dataRoot), m.path(p.execRoot), m.path(p.socket))
	if err != nil {
		return err
	}

	return os.Remove(m.path(policyPending))
}

// relabelPrograms labels the installed programs. A file that is moved into place keeps the label of its first
// directory.
func (m *Machine) relabelPrograms(ctx context.Context) error {
	if !m.hasSELinux() {
		return nil
	}

	args := []string{"restorecon"}
	for _, prefix := range []string{packagePrefix, archivePrefix} {
		for _, name := range installedFiles {
			if strings.HasPrefix(name, "bin/") && m.exists(prefix, name) {
				args = append(args, m.path(prefix, name))
			}
		}
	}
	if len(args) == 1 {
		return nil
	}

	_, err := m.run(ctx, args...)
	return err
}

// RemovePolicyModule removes the module, also if SELinux has been turned off since. Data keeps its labels.
func (m *Machine) RemovePolicyModule(ctx context.Context) error {
	if !m.exists(policyFile) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, InstallTimeout)
	defer cancel()

	if m.hasPolicyModule(ctx, policyModule) {
		if _, err := m.run(ctx, "semodule", "--remove", policyModule); err != nil {
			return err
		}
	}

	if err := removeIfExists(m.path(policyPending)); err != nil {
		return err
	}
	if err := os.Remove(m.path(policyFile)); err != nil {
		return err
	}

	_ = syscall.Rmdir(m.path(filepath.Dir(policyFile))) // empty after a purge
	return nil
}

func (m *Machine) hasPolicyModule(ctx context.Context, name string) bool {
	list, _ := m.run(ctx, "semodule", "--list-modules") // none without the program
	return slices.Contains(strings.Fields(list), name)
}

// places holds the paths that daemon.json may move. Labels belong to real paths, so they have no links.
type places struct {
	dataRoot, execRoot, socket string
}

func (m *Machine) readPlaces() (places, error) {
	cfg, err := m.readConfig()
	if err != nil {
		return places{}, err
	}

	execRoot := "/run/shoal"
	_ = json.Unmarshal(cfg.all["exec-root"], &execRoot) // it may be unset

	p := places{dataRoot: m.resolve(cfg.DataRoot), execRoot: m.resolve(execRoot), socket: m.resolve(cfg.socket())}
	for _, root := range []string{p.dataRoot, p.execRoot} {
		if slices.Contains(sharedDirs, root) {
			return p, fmt.Errorf("cannot label %s, which holds other programs' files: name a directory in it in %s",
				root, configFile)
		}
	}

	return p, nil
}

// sharedDirs must keep their labels, or the system stops working.
var sharedDirs = []string{"/", "/etc", "/home", "/opt", "/root", "/run", "/srv", "/tmp", "/usr", "/usr/local", "/var",
	"/var/lib", "/var/run"}

// resolve follows the links in a path, as far as it exists.
func (m *Machine) resolve(path string) string {
	path = filepath.Join("/", path)
	if path == "/" {
		return path
	}

	if target, err := filepath.EvalSymlinks(m.path(path)); err == nil {
		return filepath.Join("/", target)
	}
	return filepath.Join(m.resolve(filepath.Dir(path)), filepath.Base(path))
}

// renderPolicyModule returns the module in CIL, which semodule reads without a compiler.
func renderPolicyModule(p places) string {
	var module strings.Builder
	module.WriteString("; Written by `shoal setup`.\n")

	add := func(path, suffix, class, fileType string) {
		paths := []string{path}
		if strings.HasPrefix(path, "/run/") { // before RHEL 10, /run is looked up as /var/run
			paths = append(paths, "/var"+path)
		}

		for _, path := range paths {
			fmt.Fprintf(&module, "(filecon \"%s%s\" %s (system_u object_r %s ((s0) (s0))))\n",
				quotePath(path), suffix, class, fileType)
		}
	}

	for _, prefix := range []string{packagePrefix, archivePrefix} {
		for _, name := range labeledPrograms {
			add(prefix+"/bin/"+name, "", "file", runtimeType)
		}
	}

	add(p.dataRoot, "(/.*)?", "any", dataType)
	if p.execRoot != p.dataRoot {
		add(p.execRoot, "(/.*)?", "any", runType)
	}
	add(p.socket, "", "socket", runType)

	return module.String()
}

// quotePath returns a regular expression for path that has no spaces, quotes or bytes beyond ASCII, which file contexts
// cannot hold.
func quotePath(path string) string {
	var quoted strings.Builder
	for _, c := range []byte(path) {
		switch {
		case c == '.':
			quoted.WriteString(`\.`)
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '/', c == '-', c == '_':
			quoted.WriteByte(c)
		default:
			fmt.Fprintf(&quoted, `\x%02x`, c)
		}
	}

	return quoted.String()
}
