package deploy_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

const releaseHosts = 3

// releaseChaos is a stack whose releases meet trouble.
type releaseChaos struct {
	*e2e.TestLab
	rand   *rand.Rand
	out    string // where the writers note their confirmed rows and their errors
	latest int    // the last release that was made
	live   int    // the one that runs
}

// TestChaosOfReleases releases a web service, a worker and a job on PostgreSQL in each way that can go wrong. The stack
// must end on one release each time, no code may run before its migration, and no confirmed row may be lost.
//
// Each step runs once. At full size, random ones follow until SHOAL_DURATION is over.
func TestChaosOfReleases(t *testing.T) {
	tl := e2e.NewLab(t, releaseHosts)
	tl.NeedSoftware()
	tl.CreateSwarm(releaseHosts, releaseHosts)
	tl.CLI(1, "secret", "create", "key", tl.WriteTempFile("first"))

	length, random := e2e.ReadChaosSettings(t)
	c := &releaseChaos{TestLab: tl, rand: random, out: t.TempDir()}
	steps := []struct {
		name string
		take func()
	}{
		{"a deploy", c.deploySound},
		{"a failing migration", func() { c.deployFlawed("COLUMN_TYPE=nonsense") }},
		{"a rotation", c.rotateKey},
		{"a crashing canary", func() { c.deployFlawed("SERVER=false") }},
		{"two clients", c.deployTwice},
		{"a killed client", c.killClient},
		{"a rollback", c.rollBack},
		{"the leader's daemon killed", func() { c.loseHost(c.WaitLeader(1, e2e.HealTimeout), c.KillDaemon) }},
		{"the database without power", func() { c.loseHost(c.findDatabase(), c.Kill) }},
	}

	for i, until := 0, time.Now().Add(length); i < len(steps) || time.Now().Before(until); i++ {
		step := steps[c.rand.IntN(len(steps))]
		if i < len(steps) {
			step = steps[i]
		}

		step.take()
		fmt.Printf("chaos: after %s, release %d runs, with all %d confirmed rows\n", step.name, c.live, c.auditRows())
	}
}

// startDeploy deploys a new release, and returns the client's result.
func (c *releaseChaos) startDeploy(ctx context.Context, settings ...string) <-chan error {
	c.latest++
	sound := []string{fmt.Sprint("RELEASE=", c.latest), "OUT=" + c.out, "SERVER=httpd -f", "COLUMN_TYPE=int"}
	env := c.WriteTempFile(strings.Join(append(sound, settings...), "\n"))
	via := 1 + c.rand.IntN(releaseHosts)

	result := make(chan error, 1)
	go func() {
		_, err := c.Shoal(ctx, via, "deploy", "-p", "shop", "-f", "test/e2e/deploy/testdata/chaos/compose.yaml",
			"--env-file", env)
		result <- err
	}()
	return result
}

// drawMoment returns a time within a release.
func (c *releaseChaos) drawMoment() time.Duration {
	return 100 * time.Millisecond << c.rand.IntN(9)
}

// waitWhole waits until the swarm has ended its rollout, and all of one of the given releases runs.
func (c *releaseChaos) waitWhole(releases ...int) {
	c.T.Helper()
	c.WaitFor(3*time.Minute, fmt.Sprint("one of the releases ", releases, " runs"), func(ctx context.Context) error {
		for _, r := range c.InspectShop(1).Revisions {
			if !r.State.HasEnded() {
				return fmt.Errorf("revision %d is %q", r.Number, r.State)
			}
		}

		var running []string
		for n := 1; n <= releaseHosts; n++ {
			out, err := c.Shoal(ctx, n, "ps", "--filter", "label=release",
				"--format", `{{.Label "com.docker.swarm.service.name"}}={{.Label "release"}}`)
			if err != nil {
				return err
			}
			running = append(running, strings.Fields(out)...)
		}

		slices.Sort(running)
		for _, r := range releases {
			if strings.Join(running, " ") == fmt.Sprintf("shop_web=%d shop_web=%[1]d shop_worker=%[1]d", r) {
				c.live = r
				return nil
			}
		}
		return fmt.Errorf("%v run", running)
	})
}

func (c *releaseChaos) deploySound() {
	c.Check(<-c.startDeploy(c.T.Context()))
	c.waitWhole(c.latest)
}

func (c *releaseChaos) deployFlawed(setting string) {
	if <-c.startDeploy(c.T.Context(), setting) == nil {
		c.T.Fatalf("a deploy with %s has succeeded", setting)
	}
	c.waitWhole(c.live)
}

func (c *releaseChaos) rotateKey() {
	c.CLI(1, "secret", "rotate", "--detach", "key", c.WriteTempFile(fmt.Sprint(c.rand.Uint64())))
	c.waitWhole(c.live)
}

func (c *releaseChaos) deployTwice() {
	first, second := c.startDeploy(c.T.Context()), c.startDeploy(c.T.Context())
	switch errFirst, errSecond := <-first, <-second; {
	case (errFirst == nil) == (errSecond == nil):
		c.T.Fatalf("two deploys at once ended with %v and %v, want one success", errFirst, errSecond)
	case errFirst == nil:
		c.waitWhole(c.latest - 1)
	default:
		c.waitWhole(c.latest)
	}
}

func (c *releaseChaos) killClient() {
	ctx, cancel := context.WithTimeout(c.T.Context(), c.drawMoment())
	defer cancel()

	<-c.startDeploy(ctx)
	c.waitWhole(c.live, c.latest)
}

func (c *releaseChaos) rollBack() {
	before := c.live
	c.deploySound()
	c.CLI(1, "stack", "rollback", "--wait", "shop")
	c.waitWhole(before)
}

// loseHost hits host n during a release. That may fail the release, but not the next one.
func (c *releaseChaos) loseHost(n int, hit func(context.Context, int) error) {
	result := c.startDeploy(c.T.Context())
	<-time.After(c.drawMoment())
	c.Check(hit(c.T.Context(), n))
	c.Check(c.Start(c.T.Context(), n))
	c.WaitNodeStatus(n, n, "Ready", time.Minute)

	if <-result == nil {
		c.waitWhole(c.latest)
		return
	}
	c.deploySound()
}

// findDatabase returns the number of the host that runs PostgreSQL.
func (c *releaseChaos) findDatabase() (n int) {
	_, err := fmt.Sscanf(c.WaitRunning(1, "shop_db", 1, time.Minute)[0].Node, "node%d", &n)
	c.Check(err)
	return n
}

// auditRows waits for another confirmed row, checks that the database has them all, and returns their number.
func (c *releaseChaos) auditRows() int {
	read := func(name string) string {
		data, _ := os.ReadFile(filepath.Join(c.out, name)) // missing before the first write
		return string(data)
	}

	before := read("confirmed")
	c.WaitFor(2*time.Minute, "the worker writes", func(context.Context) error {
		if read("confirmed") == before {
			return fmt.Errorf("its errors are %s", read("errors"))
		}
		return nil
	})
	if errs := read("errors"); strings.Contains(errs, "does not exist") {
		c.T.Fatalf("code has run before its migration:\n%s", errs)
	}

	confirmed := strings.Fields(before)
	rows := strings.Fields(c.CLI(1, "exec", "shop_db.1", "psql", "-U", "postgres", "-Atc", "select id from rows"))
	slices.Sort(rows)
	for _, id := range confirmed {
		if _, found := slices.BinarySearch(rows, id); !found {
			c.T.Fatalf("the confirmed row %s is not among the database's %d", id, len(rows))
		}
	}

	return len(confirmed)
}
