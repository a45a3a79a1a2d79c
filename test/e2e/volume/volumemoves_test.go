package volume_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

// counterScript confirms in /acks how many lines it has written to its volume. It is slow to stop, and then leaves
// 20 MB for the last pass, so that every step of a move lasts for seconds.
const counterScript = `trap 'sleep 2; head -c 20000000 /dev/urandom >/data/large; exit' TERM
while :; do echo >>/data/lines; wc -l </data/lines >>/acks/counts; sleep 0.2; done`

// TestMovesSurvivePowerFailures switches off the leader, the home and the target in each step of a move. The data takes
// the slow way through the managers. Nodes 1 to 3 are managers, and the task runs on 4 or 5.
func TestMovesSurvivePowerFailures(t *testing.T) {
	testsize.RequireFull(t)

	c := &lineCounter{TestLab: e2e.NewLab(t, 5), acks: t.TempDir()}
	c.CreateSwarm(5, 3)
	c.CLI(1, "service", "create", "--detach", "--name", "counter", "--constraint", "node.role==worker",
		"--mount", "type=bind,dst=/acks,src="+c.acks, "--mount", "src=data,dst=/data",
		"busybox:latest", "/bin/sh", "-c", counterScript)
	c.waitCounting()

	for _, victim := range []string{"leader", "home", "target"} {
		for _, step := range []string{"copying", "stopping", "last"} {
			failure := c.interruptMove(victim, step)
			t.Logf("%s off at step %s: failure %q", victim, step, failure)
			if (failure == "") != (victim == "leader") {
				t.Errorf("a move has to outlast the leader, and only that")
			}

			c.waitCounting()
		}
	}
}

// lineCounter is the service that runs counterScript.
type lineCounter struct {
	*e2e.TestLab
	acks string
}

type volumeState struct {
	Home             string
	Moving, LastMove struct{ Step, Err string }
}

// waitStep waits until the volume's move is at the step or, for "", until there is none.
func (c *lineCounter) waitStep(via int, step string) volumeState {
	var all []volumeState
	c.WaitFor(2*time.Minute, fmt.Sprintf("the move is at step %q", step), func(context.Context) error {
		all = nil
		_, body := c.CallAPI(via, "GET", "/shoal/v1/volumes", "")
		if json.Unmarshal([]byte(body), &all) != nil || len(all) != 1 || all[0].Moving.Step != step {
			return fmt.Errorf("volumes: %s", body)
		}
		return nil
	})

	return all[0]
}

// interruptMove returns why the move has failed, or "".
func (c *lineCounter) interruptMove(victim, step string) string {
	home, target := 4, 5
	if c.waitStep(1, "").Home != c.Host(home).Name {
		home, target = target, home
	}

	leader := c.WaitLeader(1, time.Minute)
	via := leader%3 + 1
	n := map[string]int{"leader": leader, "home": home, "target": target}[victim]

	c.CloseCopyPort(home)
	c.CLI(via, "volume", "move", "--detach", "data", c.Host(target).Name)
	c.waitStep(via, step)
	if err := c.Kill(c.T.Context(), n); err != nil {
		c.T.Fatal(err)
	}

	v := c.waitStep(via, "")
	if err := c.Start(c.T.Context(), n); err != nil {
		c.T.Fatal(err)
	}

	c.WaitNodeStatus(via, n, "Ready", time.Minute)
	return v.LastMove.Err
}

// waitCounting waits for a new confirmation, and checks that the count has never gone back.
func (c *lineCounter) waitCounting() {
	read := func() []string {
		data, _ := os.ReadFile(filepath.Join(c.acks, "counts")) // missing at first
		return strings.Fields(string(data))
	}

	c.WaitRunning(1, "counter", 1, time.Minute)
	before := len(read())
	c.WaitFor(time.Minute, "the task counts", func(context.Context) error {
		if len(read()) == before {
			return fmt.Errorf("%d confirmations", before)
		}
		return nil
	})

	last := 0
	for _, line := range read() {
		n, _ := strconv.Atoi(line)
		if n <= last {
			c.T.Fatalf("writes were lost: the count went from %d to %s", last, line)
		}
		last = n
	}
}
