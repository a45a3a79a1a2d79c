package network_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/test/e2e"
)

// TestCostOfALargeNetwork prints the daemon's CPU time for starting and for replacing one task, among 30 and among 300
// services that share a network and a node. Each new task must be reachable by its service's name.
func TestCostOfALargeNetwork(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	measureNetworkOf(tl, 2) // pulls the image

	small, large := measureNetworkOf(tl, 30), measureNetworkOf(tl, 300)
	t.Logf("among 300 services, a start costs %.2f and a replacement %.2f times as much as among 30",
		large.start.Seconds()/small.start.Seconds(), large.replacement.Seconds()/small.replacement.Seconds())
}

// taskCost is the daemon's CPU time for one task.
type taskCost struct{ start, replacement time.Duration }

// measureNetworkOf deploys a stack of services with one task each, replaces ten of the tasks in turn, and removes the
// stack. The figures include the daemon's periodic work during that time.
func measureNetworkOf(tl *e2e.TestLab, services int) (cost taskCost) {
	stack := fmt.Sprint("of", services)
	var file strings.Builder
	file.WriteString("networks: {default: {ipam: {config: [{subnet: 10.100.0.0/16}]}}}\nservices:\n")
	for i := range services {
		fmt.Fprintf(&file, "  s%d: {image: 'hello:1'}\n", i)
	}

	before := readDaemonCPU(tl, 1)
	tl.CLI(1, "stack", "deploy", "--detach", "-c", tl.WriteTempFile(file.String()), stack)
	containers := make([]string, services)
	for i := range containers {
		containers[i] = waitNewContainer(tl, fmt.Sprint(stack, "_s", i), "")
	}
	cost.start = (readDaemonCPU(tl, 1) - before) / time.Duration(services)

	caller := filepath.Join(tl.Host(1).Run, "netns", containers[services-1])
	replacements := min(10, services-1)
	before = readDaemonCPU(tl, 1)
	for i := range replacements {
		service := fmt.Sprint(stack, "_s", i)
		tl.CLI(1, "service", "update", "--quiet", "--detach", "--force", service)
		waitNewContainer(tl, service, containers[i])
		tl.WaitFor(time.Minute, service+" answers", func(ctx context.Context) error {
			_, err := getByName(ctx, caller, service)
			return err
		})
	}
	cost.replacement = (readDaemonCPU(tl, 1) - before) / time.Duration(replacements)
	tl.T.Logf("%d services: %s for a start, %s for a replacement", services, cost.start, cost.replacement)

	tl.CLI(1, "stack", "rm", stack)
	tl.WaitFor(5*time.Minute, "the stack's network is gone", func(context.Context) error {
		status, _ := tl.CallAPI(1, http.MethodGet, "/networks/"+stack+"_default", "")
		if status != http.StatusNotFound {
			return fmt.Errorf("inspecting it returns %d", status)
		}
		return nil
	})
	return cost
}

// waitNewContainer waits until a service runs a container other than old, and returns its ID. It lists only that
// service's tasks, so that a poll costs the same in a stack of any size.
func waitNewContainer(tl *e2e.TestLab, service, old string) (id string) {
	path := "/tasks?filters=" + url.QueryEscape(fmt.Sprintf(`{"service":[%q]}`, service))
	tl.WaitFor(5*time.Minute, service+" runs a new task", func(context.Context) error {
		_, body := tl.CallAPI(1, http.MethodGet, path, "")
		var tasks []swarm.Task
		if err := json.Unmarshal([]byte(body), &tasks); err != nil {
			return fmt.Errorf("%w: %s", err, body)
		}

		for _, task := range tasks {
			if s := task.Status; s.State == swarm.TaskStateRunning && s.ContainerStatus.ContainerID != old {
				id = s.ContainerStatus.ContainerID
				return nil
			}
		}
		return fmt.Errorf("none of its %d tasks is new and running", len(tasks))
	})
	return id
}

// readDaemonCPU returns the CPU time of a host's daemon, without that of its children.
func readDaemonCPU(tl *e2e.TestLab, n int) time.Duration {
	pid, err := tl.DaemonPID(n)
	tl.Check(err)

	clock := int32(^pid<<3 | 2) // what clock_getcpuclockid(3) returns on Linux
	var used unix.Timespec
	tl.Check(unix.ClockGettime(clock, &used))
	return time.Duration(used.Nano())
}
