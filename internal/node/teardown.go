package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/edge/process"
	"shoal.dev/shoal/internal/engine/containerd"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/dockersocket"
	"shoal.dev/shoal/internal/lib/profilename"
	"shoal.dev/shoal/internal/lib/teardown"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/monitor/doctor"
	"shoal.dev/shoal/internal/network/dnsprocess"
	"shoal.dev/shoal/internal/network/firewall"
	"shoal.dev/shoal/internal/network/overlay"
	"shoal.dev/shoal/internal/node/config"
	"shoal.dev/shoal/internal/node/sweep"
	"shoal.dev/shoal/internal/volume/keeper"
)

const (
	// daemonGrace is how long a running daemon gets to stop. It is systemd's default.
	daemonGrace = 90 * time.Second
	// maxStopGrace limits a container's own time to stop, which may be unlimited.
	maxStopGrace = 15 * time.Minute
	// exitFileTimeout is how long a shim gets to write the end of a container's log and its exit code.
	exitFileTimeout = 2 * time.Second
)

// helperNames returns the programs that outlive the daemon that starts them. A configured one that is not named after
// Shoal is left out: as wireguard-go or containerd's shim, it may also serve others.
func helperNames(cfg *config.Config) []string {
	names := []string{"containerd-shim-shoal-v1", "shoal-edge", "shoal-wireguard", "shoal-aws", dnsprocess.Name}
	for _, path := range []string{cfg.Shim, cfg.EdgePath, cfg.Encrypter} {
		if name := filepath.Base(path); strings.Contains(name, "shoal") {
			names = append(names, name)
		}
	}

	return names
}

// findHelpers returns the processes of helperNames, with their descendants.
func findHelpers(cfg *config.Config) []sweep.Process {
	return sweep.WithDescendants(sweep.FindPrograms(helperNames(cfg)...))
}

func runsInContainer(cfg *config.Config) bool { return sweep.IncludesSelf(findHelpers(cfg)) }

// SurveyHost describes what a daemon with this configuration keeps on the disk. It changes nothing.
func SurveyHost(cfg *config.Config) (teardown.Survey, error) {
	s := teardown.Survey{
		InContainer: runsInContainer(cfg),
		Membership:  teardown.Alone,
		DataRoot:    cfg.DataRoot,
		KeptBecause: whyDataIsKept(cfg),
	}

	switch st, err := loadState(filepath.Join(cfg.DataRoot, "swarm")); {
	case err != nil:
		s.Membership = teardown.Unknown
	case st != nil:
		s.NodeID = st.NodeID
		if st.Role != swarm.NodeRoleManager || len(st.Managers) > 1 || len(st.Nodes) > 0 {
			s.Membership = teardown.Shared
		}
	}

	volumes, err := volume.Inventory(enginePlaces(cfg).VolumesDir())
	for _, v := range volumes {
		s.Volumes = append(s.Volumes, teardown.Volume{Name: v.Name, Elsewhere: survivesPurge(v, cfg)})
	}

	s.Copies = keeper.ListCopies(filepath.Join(enginePlaces(cfg).VolumesDir(), volume.CopiesDirName))
	return s, err
}

// survivesPurge reports whether a volume's files are outside the data root. In doubt they are not, since the user
// relies on it.
func survivesPurge(v volume.Stored, cfg *config.Config) bool {
	if v.Device == "" {
		return isElsewhere(v.DataDir, cfg)
	}

	device := filepath.Clean(v.Device)
	target, err := filepath.EvalSymlinks(device)
	root, rootErr := filepath.EvalSymlinks(cfg.DataRoot)
	if err == nil && rootErr == nil && strings.HasPrefix(target+"/", root+"/") {
		device = cfg.DataRoot + strings.TrimPrefix(target, root)
	}

	return !strings.HasPrefix(device+"/", cfg.DataRoot+"/") || isElsewhere(device, cfg)
}

// isElsewhere reports whether the way from the data root to dir leads through a mount or a link.
func isElsewhere(dir string, cfg *config.Config) bool {
	for ; len(dir) > len(cfg.DataRoot); dir = filepath.Dir(dir) {
		mounts, _ := sweep.MountsIn(dir) // if that fails, so does a purge
		if isLink(dir) || len(mounts) > 0 && strings.HasSuffix(mounts[0], strings.TrimPrefix(dir, cfg.DataRoot)) {
			return true
		}
	}

	return false
}

func isLink(path string) bool {
	_, err := os.Readlink(path)
	return err == nil
}

// whyDataIsKept returns why a purge must not delete the data root, or "". Only the default directory is known to hold
// nothing else: a daemon.json that was Docker's may even name Docker's own.
func whyDataIsKept(cfg *config.Config) string {
	switch {
	case isLink(cfg.DataRoot):
		return "it is a link, and its target may hold other files"
	case cfg.DataRoot != config.Default().DataRoot:
		return "a data-root of your own may hold other files"
	}

	return ""
}

// TearDown removes from the host all that a daemon with this configuration has made, except its data: what a reboot
// would remove. It stops the daemon if that runs, and the containers, each with its own signal and time. With purge it
// also deletes the data and configFile. It tells out what stays, and can be repeated after an error.
func TearDown(ctx context.Context, cfg *config.Config, configFile string, purge bool, out io.Writer) error {
	if runsInContainer(cfg) {
		return teardown.ErrInContainer
	}

	unlock, err := takeOverRoots(ctx, cfg)
	if err != nil {
		return err
	}
	defer unlock()

	if err := endProcesses(ctx, cfg, out); err != nil {
		return err
	}
	if err := dismantleNetwork(ctx, cfg, out); err != nil {
		return err
	}
	if err := clearRuntimeFiles(cfg); err != nil {
		return err
	}

	for _, profile := range []string{profilename.Docker, profilename.Own} {
		kept, err := sweep.UnloadProfile("/", profile)
		if err != nil {
			return err
		}
		if kept != "" {
			fmt.Fprintln(out, kept)
		}
	}

	if !purge {
		return nil
	}

	return deleteData(cfg, configFile, out)
}

// takeOverRoots stops a running daemon, and keeps another from starting until unlock is called.
func takeOverRoots(ctx context.Context, cfg *config.Config) (unlock func(), err error) {
	if err := sweep.End(ctx, sweep.FindPrograms("shoald"), daemonGrace); err != nil {
		return nil, err
	}

	lock, err := lockRoot("data-root", cfg.DataRoot)
	if _, noFile := errors.AsType[*fs.PathError](err); noFile { // then no daemon can lock it either
		return func() {}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("a daemon is still using %s: stop it, and whatever restarts it", cfg.DataRoot)
	}

	return func() { lock.Close() }, nil
}

// endProcesses stops the containers, kills the helpers, and removes the cgroups.
func endProcesses(ctx context.Context, cfg *config.Config, out io.Writer) error {
	remnants := enginePlaces(cfg).Remnants(ctx)
	cgroups := sweep.ListCgroups()
	running := slices.DeleteFunc(slices.Clone(remnants), func(r containerd.Remnant) bool {
		return len(cgroups.Named(r.Cgroups...).Processes()) == 0
	})
	if err := stopRemnants(ctx, running, cgroups, out); err != nil {
		return err
	}

	// Any descendants are containers without a record.
	if err := sweep.Kill(ctx, findHelpers(cfg)); err != nil {
		return err
	}

	for _, r := range remnants {
		if err := cgroups.Named(r.Cgroups...).Remove(ctx); err != nil {
			return err
		}
	}

	removeCgroupParent(ctx, cfg.CgroupParent, out)
	return nil
}

func stopRemnants(ctx context.Context, running []containerd.Remnant, cgroups sweep.Cgroups, out io.Writer) error {
	var group errgroup.Group
	var killed atomic.Int64
	for _, r := range running {
		group.Go(func() error {
			inTime, err := stopRemnant(ctx, r, cgroups.Named(r.Cgroups...))
			if !inTime && err == nil {
				killed.Add(1)
			}
			return err
		})
	}

	if err := group.Wait(); err != nil || len(running) == 0 {
		return err
	}

	report := "Stopped " + text.Count(len(running), "container")
	if n := killed.Load(); n > 0 {
		report += fmt.Sprintf("; %d had to be killed", n)
	}

	fmt.Fprintln(out, report)
	return nil
}

// stopRemnant stops a container and lets its shim record that. One that is frozen but not paused has lost its lease on
// a volume, and must not run again.
func stopRemnant(ctx context.Context, r containerd.Remnant, cgroup sweep.Cgroup) (inTime bool, err error) {
	if r.Paused {
		cgroup.Thaw()
	}
	if r.Grace < 0 || r.Grace > maxStopGrace {
		r.Grace = maxStopGrace
	}

	inTime, err = cgroup.Stop(ctx, r.Signal, r.Grace)
	if err != nil {
		return false, err
	}

	ctx, cancel := context.WithTimeout(ctx, exitFileTimeout)
	defer cancel()

	for {
		if _, err := os.Stat(r.ExitFile); err == nil || wait.Sleep(ctx, exitFileTimeout/100) != nil {
			return inTime, nil
		}
	}
}

// removeCgroupParent removes the default parents. One that the configuration names may be anybody's.
func removeCgroupParent(ctx context.Context, configured string, out io.Writer) {
	for _, name := range []string{"shoal", "shoal.slice"} {
		parent := sweep.CgroupAt(name)
		if len(parent) == 0 || configured != "" && strings.Trim(configured, "/") != name {
			continue
		}

		if err := parent.Remove(ctx); err != nil {
			fmt.Fprintf(out, "The cgroup %s stays: %v.\n", name, err)
		} else if strings.HasSuffix(name, ".slice") {
			ctx, cancel := context.WithTimeout(ctx, daemonGrace)
			_ = exec.CommandContext(ctx, "systemctl", "stop", name).Run() // or it stays, empty, until a reboot
			cancel()
		}
	}
}

func dismantleNetwork(ctx context.Context, cfg *config.Config, out io.Writer) error {
	kept, err := overlay.Dismantle(ctx, networkPlaces(cfg))
	if err != nil {
		return err
	}

	// Only nft can have inserted rules, and only if the daemon was told to.
	if err := firewall.Withdraw(ctx, doctor.RunNft); err != nil && cfg.ManagesFirewall() {
		kept = append(kept, fmt.Sprintf("Shoal's rules in other firewalls stay until those are reloaded: %v.", err))
	}

	for _, line := range kept {
		fmt.Fprintln(out, line)
	}
	return nil
}

// clearRuntimeFiles removes the daemon's mounts, its sockets and its exec root. Mounts that an administrator has made
// in the data root stay.
func clearRuntimeFiles(cfg *config.Config) error {
	places := enginePlaces(cfg)
	volumes, err := volume.Inventory(places.VolumesDir())
	if err != nil {
		return err
	}

	tools := filepath.Join(cfg.ExecRoot, dockersocket.Name)
	if err := dockersocket.Release(dockersocket.Path, tools); err != nil {
		return err
	}

	err = sweep.Unmount(places.StepsDir())
	for _, v := range volumes {
		if v.Backed {
			err = errors.Join(err, sweep.Unmount(v.DataDir))
		}
	}

	dirs := []string{places.State, filepath.Join(cfg.ExecRoot, "cloud")}
	if cfg.ExecRoot == config.Default().ExecRoot && !strings.HasPrefix(cfg.DataRoot+"/", cfg.ExecRoot+"/") {
		dirs = append(dirs, cfg.ExecRoot) // another may hold other files
	}
	for _, dir := range dirs {
		err = errors.Join(err, sweep.DeleteTree(dir))
	}

	// A daemon that was killed leaves these.
	edge := edgeSocket(cfg)
	files := []string{tools, edge, process.CountsPath(edge), filepath.Join(cfg.ExecRoot, "exec-root.lock")}
	for _, host := range cfg.Hosts {
		if path, ok := strings.CutPrefix(host, "unix://"); ok && isDeadSocket(path) {
			files = append(files, path)
		}
	}
	if isDeadPidfile(cfg.Pidfile) {
		files = append(files, cfg.Pidfile)
	}
	for _, file := range files {
		_ = os.Remove(file) // it may be gone
	}

	return err
}

// edgeSocket returns the path of the socket over which the daemon controls its edge.
func edgeSocket(cfg *config.Config) string { return filepath.Join(cfg.ExecRoot, "edge.sock") }

// isDeadSocket reports whether nothing listens at a socket. Docker may have taken over a path that was configured.
func isDeadSocket(path string) bool {
	conn, err := net.DialTimeout("unix", path, time.Second)
	if err == nil {
		conn.Close()
		return false
	}

	info, err := os.Lstat(path)
	return err == nil && info.Mode().Type() == fs.ModeSocket
}

// isDeadPidfile reports whether a file holds the PID of no process.
func isDeadPidfile(path string) bool {
	data, _ := os.ReadFile(path) // empty if there is none

	var pid int
	if _, err := fmt.Sscanf(string(data), "%d\n", &pid); err != nil {
		return false
	}

	_, err := os.Stat(fmt.Sprint("/proc/", pid))
	return err != nil
}

// deleteData deletes the data root, and then the configuration, by which a second run would find it.
func deleteData(cfg *config.Config, configFile string, out io.Writer) error {
	if reason := whyDataIsKept(cfg); reason != "" {
		fmt.Fprintf(out, "%s is kept: %s.\n", cfg.DataRoot, reason)
	} else if err := sweep.DeleteTree(cfg.DataRoot); err != nil {
		return err
	}

	dir := filepath.Dir(configFile)
	if filepath.Base(dir) != "shoal" || isLink(dir) {
		fmt.Fprintf(out, "%s is kept: it may be Docker's too.\n", configFile)
		return nil
	}
	if err := os.Remove(configFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	_ = os.Remove(dir) // it may hold an administrator's files
	return nil
}
