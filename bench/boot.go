package bench

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// prepareBoot deploys the guestbook. Shoal gets a finished image, because a deploy's own build needs the memory
// controller, which a host with systemd may lack.
func prepareBoot(ctx context.Context, tb *testbed, _ *Report) error {
	if err := tb.copyGuestbook(ctx); err != nil {
		return err
	}
	if tb.needsRegistry {
		return tb.deployProject(ctx)
	}

	if err := tb.runInApp(ctx, tb.ownClient(), "build", "--tag", tb.appImage(), "."); err != nil {
		return err
	}
	if err := tb.runInApp(ctx, tb.ownClient(), "push", tb.appImage()); err != nil {
		return err
	}

	override := fmt.Sprintf("services: {web: {build: !reset null, image: %q}}", tb.appImage())
	if err := tb.writeAppFile("compose.override.yaml", override); err != nil {
		return err
	}
	return tb.deployProject(ctx)
}

// measureBoot cuts the power of the guestbook's host, and measures the time from the start of its first daemon until a
// visitor gets the page.
func measureBoot(ctx context.Context, tb *testbed, r *Report, _ int) error {
	if err := tb.lab.Kill(ctx, tb.host(1).N); err != nil {
		return err
	}
	if err := tb.lab.Start(ctx, tb.host(1).N); err != nil {
		return err
	}

	err := poll(ctx, visitInterval, func() error {
		// A request that is dropped before the port is ready must not delay the next one.
		visitCtx, cancel := context.WithTimeout(ctx, 3*visitInterval)
		defer cancel()

		_, err := tb.visitProject(visitCtx)
		return err
	})
	if err != nil {
		return err
	}

	pids, err := tb.daemonPIDs(1)
	if err != nil {
		return err
	}

	ages := make([]time.Duration, len(pids))
	for i, pid := range pids {
		ages[i], err = readProcessAge(pid)
		if err != nil {
			return err
		}
	}

	r.record("boot, from the daemon's start until the guestbook answers", "s", slices.Max(ages).Seconds())
	return nil
}

// readProcessAge returns the time since a process has started.
func readProcessAge(pid int) (time.Duration, error) {
	// See proc_pid_stat(5). The fields are counted after the command's name, which may contain spaces.
	const startField, tick = 19, 10 * time.Millisecond

	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}

	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	ticks, err := strconv.ParseInt(fields[startField], 10, 64)
	if err != nil {
		return 0, err
	}

	var uptime unix.Timespec
	err = unix.ClockGettime(unix.CLOCK_BOOTTIME, &uptime)
	return time.Duration(uptime.Nano()) - time.Duration(ticks)*tick, err
}
