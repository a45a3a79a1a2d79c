package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	shimrunc "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/runc"
	"github.com/containerd/containerd/v2/pkg/protobuf/types"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/go-runc"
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

// startCrun starts cmd from a sealed copy of crun, if it can make one.
//
// A container must not be able to overwrite crun through /proc/PID/exe (CVE-2019-5736). So crun executes itself again
// from a read-only file, and loads its libraries twice, unless it finds that it is sealed already.
func (m runtimeMonitor) startCrun(cmd *exec.Cmd) (chan runc.Exit, error) {
	if sealed, err := m.crun.open(cmd.Path); err == nil {
		defer sealed.Close()
		cmd.Path = sealed.Name()
	}

	if flag := slices.Index(cmd.Args, "--process"); flag >= 0 {
		return startCrunExec(m.ProcessMonitor, cmd, &cmd.Args[flag+1])
	}
	return m.Start(cmd)
}

// processSpec is the part of an OCI process that crun 1.8 ignores for an exec, and for a container if it is 0. Both
// would inherit the shim's protection against the OOM killer.
type processSpec struct{ OOMScoreAdj int }

func (p processSpec) applyTo(pid int) error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte(strconv.Itoa(p.OOMScoreAdj)), 0)
}

// startCrunExec starts `crun exec` with the OOM score of its process. It replaces the argument processFile with a pipe,
// at which crun waits until it has the score.
func startCrunExec(monitor runc.ProcessMonitor, cmd *exec.Cmd, processFile *string) (chan runc.Exit, error) {
	data, err := os.ReadFile(*processFile)
	if err != nil {
		return nil, err
	}

	var process processSpec
	if err := json.Unmarshal(data, &process); err != nil {
		return nil, err
	}

	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer r.Close()

	cmd.ExtraFiles = []*os.File{r}
	*processFile = "/proc/self/fd/3"
	exits, err := monitor.Start(cmd)
	if err != nil {
		w.Close()
		return nil, err
	}

	// The caller must go on to receive exits, even if crun is slow to read. Without the data, crun fails.
	go func(pid int) {
		defer w.Close()

		if err := process.applyTo(pid); err != nil {
			log.L.WithError(err).Error("cannot set the OOM score of an exec")
			return
		}
		_, _ = w.Write(data) // fails if crun has died
	}(cmd.Process.Pid)

	return exits, nil
}

// Update changes a container's limits. It adapts them to crun here, because after a downgrade the daemon does not.
func (svc *taskService) Update(ctx context.Context, r *taskapi.UpdateTaskRequest) (*types.Empty, error) {
	state, err := svc.State(ctx, &taskapi.StateRequest{ID: r.ID})
	if err != nil {
		return nil, err
	}

	if program, _ := shimrunc.ReadRuntime(state.Bundle); filepath.Base(program) == crun.Name {
		r.Resources.Value, err = crun.AdaptUpdate(r.Resources.GetValue())
		if err != nil {
			return nil, errgrpc.ToGRPC(err)
		}
	}

	return svc.TTRPCTaskService.Update(ctx, r)
}
