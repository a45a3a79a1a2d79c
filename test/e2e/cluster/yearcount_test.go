package cluster_test

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

// Each release of this stack has a new layer, secret and config. The site keeps a volume, as a database would.
const (
	yearStack = `services:
  web:
    build: .
    secrets: [key]
    configs: [settings]
    deploy:
      update_config: {order: start-first, monitor: 1ms}
      labels: {shoal.http: www.example.test=80}
  db:
    image: busybox
    init: true
    command: sh -c 'date >>/data/rows; exec sleep 1d'
    volumes: ["data:/data"]
    deploy:
      update_config: {monitor: 1ms}
secrets: {key: {file: key.txt}}
configs: {settings: {file: settings.txt}}
volumes: {data: {}}
`
	yearDockerfile = "FROM hello:1\nCOPY code.txt /\n"
	yearSite       = "www.example.test"

	// choreInterval is the number of deploys for each preview, backup and burst of logs.
	choreInterval = 15
)

// TestYearByCount deploys 300 releases to a small server with the edge, the console, backups and alerts,
// beside previews, job runs and crashes. Nothing may grow past its bound between half time and the end.
func TestYearByCount(t *testing.T) {
	const deploys = 300

	testsize.RequireFull(t)
	tl := e2e.OpenLab(t)

	// Processes share the pages of one file, so other labs would lower the PSS of the programs in bin.
	programs := t.TempDir()
	tl.Check(exec.Command("sh", "-c", `cp "$0"/bin/*shoal* "$1"`, tl.Root, programs).Run())
	y := e2e.NewYearLab(tl, lab.Options{
		Small:   &lab.SmallServer{},
		Daemons: map[int]string{1: filepath.Join(programs, "shoald")},
	})

	s := busyServer{y, y.EnableEdge(1), y.NewFolder()}
	s.CLI(1, "console", "serve", "--self-signed")
	s.CLI(1, "backup", "create", "--all", "offsite", filepath.Join(s.Dir(), "backups"))
	s.project.Write("Dockerfile", yearDockerfile)
	s.deployRelease(0)
	s.CLI(1, "stack", "previews", "shop", "--domain", "preview.example.test")

	s.runReleases(1, deploys/2)
	halfTime := s.TakeCensus()
	t.Run("disk at half time", func(t *testing.T) { checkDiskBudget(tl.ForSubtest(t)) })

	s.runReleases(deploys/2+1, deploys)
	t.Run("disk", func(t *testing.T) { checkDiskBudget(tl.ForSubtest(t)) })
	t.Run("memory", func(t *testing.T) { checkMemoryAtRest(tl.ForSubtest(t)) })
	t.Run("census", func(t *testing.T) { tl.ForSubtest(t).CheckGrowth(halfTime, deploys) })
}

// busyServer is the server of TestYearByCount, with the folder from which its owner deploys.
type busyServer struct {
	e2e.YearLab
	edge    e2e.EdgeLab
	project e2e.Folder
}

// runReleases deploys the releases from first to last, while a job runs and a service crashes every few seconds.
func (s busyServer) runReleases(first, last int) {
	s.CLI(1, "service", "create", "--detach", "--name", "crasher", "--restart-delay", "3s",
		"busybox", "sh", "-c", "echo crashing; exit 3")
	s.CLI(1, "service", "create", "--detach", "--name", "report", "--mode", "replicated-job",
		"--label", "shoal.schedule=@yearly", "--label", "shoal.schedule.concurrency=replace", "busybox", "date")

	began := time.Now()
	for number := first; number <= last; number++ {
		s.deployRelease(number)
		s.CLI(1, "service", "run", "report")
		if (last-number)%choreInterval == 0 {
			s.doChores(number)
			s.T.Logf("releases %d to %d took %v", first, number, time.Since(began).Round(time.Second))
		}
	}

	s.WaitFor(time.Minute, "the receiver knows of the crashes", func(context.Context) error {
		if alert := findLatest(s.Inbox, "task-restarts", "crasher"); !alert.FiresWith(`exit.*3`) {
			return fmt.Errorf("the last alert is %q", alert)
		}
		return nil
	})

	// Removing the services would hide what they have piled up.
	const maxTasks = 20
	if tasks := s.CLI(1, "service", "ps", "--quiet", "crasher", "report"); len(strings.Fields(tasks)) > maxTasks {
		s.T.Errorf("the crashes and job runs have left %d tasks, want at most %d", len(strings.Fields(tasks)), maxTasks)
	}
	s.CLI(1, "service", "rm", "crasher", "report")
	s.waitOnlyShopIsLeft()
}

func (s busyServer) deployRelease(number int) {
	text := fmt.Sprintln("release", number)
	s.project.Write("code.txt", strings.Repeat(text, 10_000))
	s.project.Write("key.txt", text)
	s.project.Write("settings.txt", text)
	s.project.Deploy(yearStack)

	transport := s.edge.TransportTo(s.Host(1).Addr)
	defer transport.CloseIdleConnections()
	s.WaitFor(time.Minute, "the site answers", func(context.Context) error {
		_, err := e2e.FetchSite(transport, yearSite, false)
		return err
	})
}

func (s busyServer) doChores(release int) {
	preview := fmt.Sprint("pr-", release)
	s.project.Deploy(yearStack, "--preview", preview)
	s.CLI(1, "stack", "rm", "shop--"+preview)
	s.CLI(1, "volume", "backup", "shop_data")

	// The task lives through the whole test. Ten such bursts exceed the logs' share of the disk.
	s.CLI(1, "exec", "shop_db.1", "sh", "-c", `yes "$(seq -s ' ' 500)" | head -c 15000000 >/proc/1/fd/1`)
}

func (s busyServer) waitOnlyShopIsLeft() {
	s.WaitFor(2*time.Minute, "only the stack's containers are left", func(context.Context) error {
		for name := range strings.FieldsSeq(s.CLI(1, "ps", "--all", "--format", "{{.Names}}")) {
			if !strings.HasPrefix(name, "shop_") {
				return fmt.Errorf("%s is left", name)
			}
		}
		return nil
	})
}
