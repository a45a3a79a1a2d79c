package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/containerd/log"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/crun"
)

// readCrunState reads crun's directory of a container. It returns nil if only crun can handle that container.
func readCrunState(dir, cgroupRoot string) *runtimeState {
	var status struct {
		Pid    int
		Cgroup string `json:"cgroup-path"`
	}
	if readJSON(filepath.Join(dir, "status"), &status) != nil || status.Cgroup == "" {
		return nil
	}

	// A search is much cheaper than parsing, and errs on the safe side.
	spec, err := os.ReadFile(filepath.Join(dir, "config.json"))
	if err != nil || bytes.Contains(spec, []byte(`"hooks"`)) {
		return nil
	}

	release := func() bool { return releaseCrunProcess(filepath.Join(dir, "exec.fifo")) }
	return &runtimeState{pid: status.Pid, cgroups: cgroupDirs(cgroupRoot, status.Cgroup), release: release}
}

// releaseCrunProcess lets a created process execute its command, and reports whether it could. The process has the
// FIFO open from its creation on, and waits for a byte. crun takes a container without the FIFO for started.
func releaseCrunProcess(fifoPath string) bool {
	fifo, err := unix.Open(fifoPath, unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0) // fails without a reader
	if err != nil {
		return false
	}
	defer unix.Close(fifo)

	if os.Remove(fifoPath) != nil {
		return false
	}

	_, err = unix.Write(fifo, []byte{0})
	return err == nil
}

// setOOMScore gives a process the score of its spec. crun 1.8 ignores that for an exec, and for a container if it is 0.
// Both would inherit the shim's protection against the OOM killer.
func setOOMScore(pid int, score *int) error {
	value := 0
	if score != nil {
		value = *score
	}
	return os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte(strconv.Itoa(value)), 0)
}

// liftLimits removes limits from the cgroups of the container whose main process is pid.
func liftLimits(pid int, lifts []crun.Lift) error {
	for _, lift := range lifts {
		group := findOwnCgroup(pid, lift.Controller)
		if group.dir == "" {
			continue
		}

		value := lift.V2
		if group.v1 {
			value = lift.V1
		}
		if err := os.WriteFile(filepath.Join(group.dir, value.File), []byte(value.Text), 0); err != nil {
			return err
		}
	}

	return nil
}

// execWithCrun runs `crun exec` with the OOM score of its process. crun reads the process's spec from a pipe, at which
// it waits until it has the score.
func (r *ociRuntime) execWithCrun(ctx context.Context, spec []byte, score *int, s *streams) (*child, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer reader.Close()
	defer writer.Close()

	cmd := command{args: []string{"exec", "--detach", "--process", "/proc/self/fd/3"}, extra: reader}
	cmd.started = func(pid int) {
		go func() { // crun may be slow to read; without the spec, it fails
			defer writer.Close()

			if err := setOOMScore(pid, score); err != nil {
				log.L.WithError(err).Error("cannot set the OOM score of an exec")
				return
			}
			_, _ = writer.Write(spec) // fails if crun has died
		}()
	}

	return r.spawnExec(ctx, cmd, s)
}
