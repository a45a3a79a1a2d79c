package ocispec

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/rootfs"
)

// A secret variable must be in no OCI spec, since runtimes and containerd write specs to the disk. So each process
// starts as shoal-init, which reads the variables from their files and replaces itself with the command.

// variablesInitPath is the path of shoal-init in a container with secret variables.
const variablesInitPath = "/.shoal/init"

// addVariables gives the container's command its secret variables, if it has any.
func (b *Builder) addVariables(c *ledger.Container, s *specs.Spec) error {
	if len(engine.VariableNames(c.Files)) == 0 {
		return nil
	}

	s.Process.Args = withVariables(c, s.Process.Args, nil)
	return b.mountInit(s, variablesInitPath, "a secret as a variable")
}

// withVariables returns the arguments that run command with c's secret variables, except those that env sets or unsets.
func withVariables(c *ledger.Container, command, env []string) []string {
	names := engine.VariableNames(c.Files)
	for _, kv := range env {
		key, _, _ := strings.Cut(kv, "=")
		names = slices.DeleteFunc(names, func(name string) bool { return name == key })
	}
	if len(names) == 0 {
		return command
	}

	return slices.Concat([]string{variablesInitPath, "--env", engine.VariablesDir}, names, []string{"--"}, command)
}

// HidesCommand reports whether p starts as shoal-init, so that the runtime does not look for its command.
func HidesCommand(p *specs.Process) bool { return len(p.Args) > 0 && p.Args[0] == variablesInitPath }

// CheckHiddenCommand returns runc's words if p hides a command that the container of process pid clearly lacks, or
// cannot execute. Any doubt is left to shoal-init, which exits with the same code.
func CheckHiddenCommand(pid int, p *specs.Process) error {
	end := slices.Index(p.Args, "--")
	if !HidesCommand(p) || end < 0 || end == len(p.Args)-1 || slices.Contains(p.Args[:end], "PATH") {
		return nil
	}

	root, err := unix.Open("/proc/"+strconv.Itoa(pid)+"/root", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	defer unix.Close(root)

	if checkExecutable(root, variablesInitPath) != nil { // a runtime with a sandbox shows other files
		return nil
	}

	command := p.Args[end+1]
	if err := findCommand(root, command, p); err != nil {
		return fmt.Errorf("unable to start container process: exec: %q: %w", command, err)
	}

	return nil
}

// findCommand searches for p's command below root as [exec.LookPath] does, and returns its errors.
func findCommand(root int, command string, p *specs.Process) error {
	check := func(file string) error {
		if !path.IsAbs(file) {
			file = p.Cwd + "/" + file
		}
		return checkExecutable(root, file)
	}

	if strings.Contains(command, "/") {
		err := check(command)
		if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
			return &fs.PathError{Op: "stat", Path: command, Err: err}
		}

		return err
	}

	for _, kv := range p.Env {
		if dirs, ok := strings.CutPrefix(kv, "PATH="); ok {
			for dir := range strings.SplitSeq(dirs, ":") {
				if check(path.Join(dir, command)) == nil {
					return nil
				}
			}
		}
	}

	return errors.New("executable file not found in $PATH")
}

// checkExecutable returns an error if a file below root is missing, or is a program for no user.
func checkExecutable(root int, file string) error {
	if strings.HasPrefix(file, "/proc/") { // it looks different from outside
		return nil
	}

	fd, err := rootfs.OpenConfined(root, file, &unix.OpenHow{
		Flags:   unix.O_PATH | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS,
	})
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		return err
	}
	if err != nil {
		return nil
	}
	defer unix.Close(fd)

	var st unix.Stat_t
	if unix.Fstat(fd, &st) == nil && (st.Mode&unix.S_IFMT == unix.S_IFDIR || st.Mode&0o111 == 0) {
		return fs.ErrPermission
	}

	return nil
}
