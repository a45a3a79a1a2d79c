package bench

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/gitserver"
)

const (
	followedStacks = 200
	// followPeriod spans two of the leader's looks.
	followPeriod = 2 * time.Minute
	// clockTick is the unit of the times in /proc/PID/stat.
	clockTick = 10 * time.Millisecond
)

// prepareFollowing has each stack follow a repository of its own over SSH, which takes a login for each look. The
// server lasts as long as the lab's network.
func prepareFollowing(ctx context.Context, tb *testbed, _ *Report) error {
	var l net.Listener
	err := lab.Within("/run/netns/"+lab.ClientNamespace, func() (err error) {
		l, err = net.Listen("tcp", lab.ClientAddr+":0")
		return err
	})
	if err != nil {
		return err
	}

	server := gitserver.Server{Dir: filepath.Join(tb.lab.Dir(), "git"+strconv.Itoa(tb.base))}
	key, keyText := gitserver.NewKey()
	server.ServeSSH(l, key.PublicKey(), key)

	keyFile := filepath.Join(tb.lab.Dir(), "deploy-key")
	if err := os.WriteFile(keyFile, []byte(keyText), 0o600); err != nil {
		return err
	}
	if _, err := tb.lab.Shoal(ctx, tb.base+1, "secret", "create", "git", keyFile); err != nil {
		return err
	}

	files := map[string]string{"compose.yaml": "services: {web: {image: '" + helloImage + "', deploy: {replicas: 0}}}"}
	for i := range followedStacks {
		stack := "app" + strconv.Itoa(i)
		if _, err := server.Commit(stack, "Begin", files); err != nil {
			return err
		}

		url := fmt.Sprintf("ssh://git@%s/%s#main", l.Addr(), stack)
		_, err := tb.lab.Shoal(ctx, tb.base+1, "stack", "follow", "--safe-policy=false", "-d", "--git", url,
			"--secret", "git", stack)
		if err != nil {
			return err
		}
	}

	return poll(ctx, time.Second, func() error { return tb.checkAllDeployed(ctx) })
}

func (tb *testbed) checkAllDeployed(ctx context.Context) error {
	out, err := tb.lab.Shoal(ctx, tb.base+1, "stack", "following")
	if count := strings.Count(out, " deployed "); err == nil && count != followedStacks {
		return fmt.Errorf("%d of %d stacks are deployed", count, followedStacks)
	}
	return err
}

// measureFollowing measures what the leader and its children take while no repository changes. That includes what it
// takes anyway.
func measureFollowing(ctx context.Context, tb *testbed, r *Report, _ int) error {
	daemonBefore, childrenBefore, err := tb.leaderCPU()
	if err != nil {
		return err
	}

	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(followPeriod):
	}

	daemon, children, err := tb.leaderCPU()
	if err != nil {
		return err
	}

	share := func(used time.Duration) float64 { return 100 * used.Seconds() / followPeriod.Seconds() }
	name := fmt.Sprintf("%d followed stacks, CPU of the leader", followedStacks)
	r.record(name+", children included", "% of a core", share(daemon-daemonBefore+children-childrenBefore))
	r.record(name+"'s children", "% of a core", share(children-childrenBefore))
	return tb.checkAllDeployed(ctx)
}

// leaderCPU returns the CPU time of host 1's daemon, and that of its children that have ended.
func (tb *testbed) leaderCPU() (daemon, children time.Duration, err error) {
	pid, err := tb.lab.DaemonPID(tb.base + 1)
	if err != nil {
		return 0, 0, err
	}

	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, 0, err
	}

	// cutime and cstime are the fields 16 and 17, and the name in brackets the second; see proc(5).
	_, rest, _ := strings.Cut(string(stat), ") ")
	for _, field := range strings.Fields(rest)[13:15] {
		ticks, err := strconv.Atoi(field)
		if err != nil {
			return 0, 0, err
		}
		children += time.Duration(ticks) * clockTick
	}

	daemon, err = CPUTime(pid)
	return daemon, children, err
}
