//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"

	"shoal.dev/shoal/internal/monitor/doctor"
)

const cgroupRoot = "/sys/fs/cgroup"

// prepareContainer does what an init system does on a server.
func prepareContainer() error {
	// With the host's processes in sight, or outside of the image, the steps below would change the host.
	if name, _ := os.ReadFile("/proc/1/comm"); !strings.HasSuffix(string(name), "-init\n") {
		return errors.New("this must be the entry point of a container: run the image without --pid")
	}

	// The daemon recognizes a reboot by an empty /run.
	if err := syscall.Mount("tmpfs", "/run", "tmpfs", 0, "mode=755"); err != nil {
		return fmt.Errorf("cannot mount /run: %w\nStart this container with: docker run --privileged", err)
	}
	if err := syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_SHARED, ""); err != nil {
		return fmt.Errorf("sharing the container's mounts: %w", err)
	}

	if !hasCgroupV2() {
		return nil
	}
	if own, _ := os.ReadFile("/proc/self/cgroup"); !strings.HasSuffix(string(own), "0::/\n") {
		return errors.New("the container sees the host's cgroups: start it with --cgroupns=private")
	}
	return delegateCgroups()
}

func hasCgroupV2() bool {
	_, err := os.Stat(cgroupRoot + "/cgroup.controllers")
	return err == nil
}

// delegateCgroups enables all controllers below the container's cgroup. Version 2 allows that only for a cgroup without
// processes, so these move into a child first.
func delegateCgroups() error {
	const child = cgroupRoot + "/init"
	if err := os.MkdirAll(child, 0o755); err != nil {
		return err
	}

	pids, err := os.ReadFile(cgroupRoot + "/cgroup.procs")
	if err != nil {
		return err
	}
	for pid := range strings.FieldsSeq(string(pids)) {
		_ = os.WriteFile(child+"/cgroup.procs", []byte(pid), 0) // it may have ended; if it stays, the next step fails
	}

	controllers, err := os.ReadFile(cgroupRoot + "/cgroup.controllers")
	if err != nil {
		return err
	}
	for name := range strings.FieldsSeq(string(controllers)) {
		if err := os.WriteFile(cgroupRoot+"/cgroup.subtree_control", []byte("+"+name), 0); err != nil {
			return fmt.Errorf("enabling the cgroup controller %s: %w", name, err)
		}
	}
	return nil
}

// checkKernel returns an error that names what the kernel lacks.
func checkKernel(ctx context.Context) error {
	output, exitErr := runClient(ctx, "doctor", "--format", "json") // always fails, since no daemon runs yet
	var report doctor.Report
	if err := json.Unmarshal([]byte(output), &report); err != nil {
		return errors.Join(exitErr, err)
	}

	var lacks []string
	for _, f := range report.Findings {
		isAboutKernel := f.Check == doctor.CheckRules || f.Check == "cgroups"
		if isAboutKernel && f.Level == doctor.Failure {
			lacks = append(lacks, "  "+f.Check+": "+f.Found+"\n")
		}
	}
	if len(lacks) == 0 {
		return nil
	}

	return fmt.Errorf("the kernel of Docker's host cannot run Shoal:\n%s"+
		"Change that kernel, or use a virtual machine with Debian 12 or later", strings.Join(lacks, ""))
}
