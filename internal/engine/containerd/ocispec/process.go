package ocispec

import (
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/sys/user"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

const defaultPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// Docker 29 gives containers systemd's default limits on open files, not the daemon's higher ones.
const (
	softNofile = 1024
	hardNofile = 524288
)

func (b *Builder) buildProcess(c *ledger.Container, layers []string) (*specs.Process, error) {
	h := c.HostConfig
	p := &specs.Process{
		Terminal:    c.Config.Tty,
		Args:        c.Argv(),
		Cwd:         c.Config.WorkingDir,
		Env:         environment(c.Config),
		OOMScoreAdj: &h.OomScoreAdj,
		Rlimits: []specs.POSIXRlimit{{
			Type: "RLIMIT_NOFILE",
			Soft: min(softNofile, b.Host.maxOpenFiles),
			Hard: b.Host.maxOpenFiles,
		}},
	}
	if p.Cwd == "" {
		p.Cwd = "/"
	}

	if c.Config.Tty && h.ConsoleSize[0] > 0 {
		p.ConsoleSize = &specs.Box{Height: h.ConsoleSize[0], Width: h.ConsoleSize[1]}
	}

	for _, u := range h.Ulimits {
		kind := "RLIMIT_" + strings.ToUpper(u.Name)
		p.Rlimits = slices.DeleteFunc(p.Rlimits, func(r specs.POSIXRlimit) bool { return r.Type == kind })
		p.Rlimits = append(p.Rlimits, specs.POSIXRlimit{Type: kind, Soft: uint64(u.Soft), Hard: uint64(u.Hard)})
	}

	passwd, err := readRootfsFile(layers, "etc/passwd")
	if err != nil {
		return nil, err
	}

	group, err := readRootfsFile(layers, "etc/group")
	if err != nil {
		return nil, err
	}

	u, err := user.GetExecUser(c.Config.User, &user.ExecUser{}, strings.NewReader(passwd), strings.NewReader(group))
	if err != nil {
		return nil, ledger.Errorf(engine.ErrNoUser, "%s", err) // "unable to find user …"
	}

	extraGroups, err := user.GetAdditionalGroups(h.GroupAdd, strings.NewReader(group))
	if err != nil {
		return nil, ledger.Errorf(engine.ErrNoUser, "%s", err) // "unable to find group …"
	}

	p.User = specs.User{UID: uint32(u.Uid), GID: uint32(u.Gid), Umask: h.Umask}
	// As in Docker, the primary group is also a supplementary one. Otherwise a setgid program could shed it and read
	// files that deny access to that group.
	p.User.AdditionalGids = []uint32{p.User.GID}
	for _, g := range append(u.Sgids, extraGroups...) {
		if !slices.Contains(p.User.AdditionalGids, uint32(g)) {
			p.User.AdditionalGids = append(p.User.AdditionalGids, uint32(g))
		}
	}

	return p, nil
}

// FallbackHome is the variable that runc, but not crun, sets for a user without a home directory.
const FallbackHome = "HOME=/"

// HasHome reports whether p's environment or the /etc/passwd in layers gives p a home directory.
func HasHome(p *specs.Process, layers []string) bool {
	if slices.ContainsFunc(p.Env, func(kv string) bool { return strings.HasPrefix(kv, "HOME=") }) {
		return true
	}

	passwd, _ := readRootfsFile(layers, "etc/passwd")
	users, _ := user.ParsePasswd(strings.NewReader(passwd))
	return slices.ContainsFunc(users, func(u user.User) bool { return u.Uid == int(p.User.UID) })
}

// environment merges cfg.Env into Docker's default environment. An entry without "=" unsets the variable.
func environment(cfg *container.Config) []string {
	defaults := []string{defaultPath, "HOSTNAME=" + cfg.Hostname}
	if cfg.Tty {
		defaults = append(defaults, "TERM=xterm")
	}

	var env []string
	position := map[string]int{}
	for _, kv := range append(defaults, cfg.Env...) {
		key, _, _ := strings.Cut(kv, "=")
		if i, ok := position[key]; ok {
			env[i] = kv
		} else {
			position[key] = len(env)
			env = append(env, kv)
		}
	}

	// runc takes an empty HOME for an unset one, and crun does not.
	return slices.DeleteFunc(env, func(kv string) bool { return !strings.Contains(kv, "=") || kv == "HOME=" })
}

// maxUserDBSize limits how many bytes of a container's passwd and group files are read.
const maxUserDBSize = 4 << 20

// readRootfsFile reads a file from the layers of a root filesystem without mounting it. Symlinks cannot escape their
// layer. A missing file reads as empty.
func readRootfsFile(layers []string, name string) (string, error) {
	for _, dir := range layers {
		text, found, err := readLayerFile(dir, name)
		if err != nil || found {
			return text, err
		}
	}
	return "", nil
}

// readLayerFile reads a file from one layer. found is also true if the layer hides the file of a lower layer.
func readLayerFile(dir, name string) (text string, found bool, err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return "", false, err
	}
	defer root.Close()

	st, err := root.Stat(name)
	if err != nil {
		return "", false, nil // missing, or a symlink that leaves the layer
	}
	if sys, ok := st.Sys().(*syscall.Stat_t); ok && st.Mode()&fs.ModeCharDevice != 0 && sys.Rdev == 0 {
		return "", true, nil // a whiteout
	}
	if !st.Mode().IsRegular() {
		return "", true, nil
	}

	f, err := root.Open(name)
	if err != nil {
		return "", false, err
	}
	defer f.Close()

	b, err := io.ReadAll(io.LimitReader(f, maxUserDBSize))
	return string(b), true, err
}
