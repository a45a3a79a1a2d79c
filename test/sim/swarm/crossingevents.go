package swarm

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

const jobService = stackName + "_report"

// siteEvent is a row of the table: something that can happen to a stack.
type siteEvent struct {
	name string
	// editFile, if set, changes each version of the Compose file.
	editFile func(file mapping)
	// run lets the event happen, and updates the page that visitors must get. It fails unless the event has its effect.
	run func(*site) error
	// breaksRequests means that the event may fail requests even for an ordinary site.
	breaksRequests bool
}

func withKey(path string, value any) func(mapping) {
	return func(file mapping) { setKey(file, path, value) }
}

func runAsAdmin(args ...string) func(*site) error {
	return func(s *site) error { return s.try(asAdmin, args...) }
}

func listSiteEvents() []siteEvent {
	return []siteEvent{
		{name: "a good deploy", run: (*site).deploy},
		{name: "a bad deploy", run: (*site).deployCrashingCode, breaksRequests: true},
		{name: "an unchanged deploy", run: (*site).deployAgain},
		{name: "env set", run: (*site).setVariable},

		{name: "service rollback", run: goesBack(false, "service", "rollback", webService)},
		{name: "stack rollback", run: goesBack(false, "stack", "rollback", "--wait", stackName)},
		{name: "rollback with data", run: goesBack(true, "stack", "rollback", "--with-data", "--yes", stackName)},
		{name: "stack restore", run: (*site).restoreStack},
		{name: "volume restore", run: (*site).restoreVolume},

		{name: "Git", run: (*site).deployCommit},
		{name: "an image update", run: (*site).pushImage, editFile: followTag},
		{name: "a rotation", run: (*site).rotateSecret},
		{name: "canaries", run: (*site).deploy, editFile: addCanary},

		{name: "autoscaling", run: (*site).raiseLoad, editFile: addAutoscaling},
		{name: "a schedule", run: (*site).awaitJob, editFile: addJob},
		{name: "service run", run: runAsAdmin("service", "run", webService, "sleep 1s")},

		{name: "a backup", run: runAsAdmin("volume", "backup", dataVolume)},
		{name: "a dump hook", run: (*site).backUpDump, editFile: withKey("volumes/data/labels/shoal.before", "dump")},
		{name: "a move", run: (*site).moveVolume},
		{
			name:           "a failover",
			run:            (*site).failOver,
			editFile:       addVolumeReplica,
			breaksRequests: true,
		},

		{name: "the disk's cleanup", run: (*site).cleanDisks},
		{name: "a reboot", run: (*site).cutPowerOfAll, breaksRequests: true},
		{name: "a lost leader", run: (*site).crashLeader},
	}
}

func (s *site) deployCrashingCode() error {
	s.crashes = true
	defer func() { s.crashes = false }()

	if s.deploy() == nil {
		return errors.New("the deploy of code that crashes has succeeded")
	}
	return nil
}

func (s *site) deployAgain() error {
	s.edits--
	return s.deploy()
}

func (s *site) setVariable() error {
	s.want.Round += "0"

	// This operator comes by the socket. Once the console is served, asOperator would need a session.
	return s.try(asOperator+"*", "env", "set", "-p", stackName, "ROUND="+s.want.Round)
}

// goesBack returns an event that brings back the first revision, and perhaps its data.
func goesBack(hasData bool, args ...string) func(*site) error {
	return func(s *site) error {
		s.want.Edit = s.backedUp.Edit
		if hasData {
			s.want.Rows = s.backedUp.Rows
		}
		return s.try(asAdmin, args...)
	}
}

func (s *site) restoreStack() error {
	return goesBack(true, "stack", "restore", "--yes", s.backupOption, stackName)(s)
}

func (s *site) restoreVolume() error {
	s.want.Rows = s.backedUp.Rows
	return s.try(asAdmin, "volume", "restore", "--yes", s.backupOption, dataVolume)
}

func (s *site) deployCommit() error {
	s.head.Store(&gitCommit{fmt.Sprintf("%040d", s.edits), s.writeCompose()})
	s.want.Edit = fmt.Sprint(s.edits)

	if err := s.try(asAdmin, "stack", "follow", "--unfenced", "--git=https://git.test/shop", stackName); err != nil {
		return err
	}
	return s.try(asAdmin, "stack", "unfollow", stackName)
}

func followTag(file mapping) {
	setKey(file, "services/web/image", "app:latest")
	setKey(file, "services/web/deploy/labels/"+cluster.LabelImageCheck, "* * * * *")
}

func (s *site) pushImage() error {
	digest := fmt.Sprintf("%064d", s.digest.Add(1))
	s.waitUntil(2*checkInterval, "web has the tag's image", func() bool {
		snap := s.world.snapshot()
		web, _ := snap.ServiceByName(webService)
		stack, _ := store.Get[*cluster.Stack](snap, stackName)
		return strings.HasSuffix(cluster.ImageOf(&web.Spec), digest) && !stack.IsRollingOut()
	})
	return nil
}

// rotateSecret checks that each container of web has the new value once the command has returned.
func (s *site) rotateSecret() error {
	value := fmt.Sprint(secretValue, "-", time.Now().Unix())
	if err := s.try(asAdmin, "secret", "rotate", "shop_key", s.writeFile("key", value)); err != nil {
		return err
	}

	for _, h := range s.world.hosts {
		for _, c := range h.runningTasks() {
			for _, file := range h.currentEngine().Files(c.ID) {
				if strings.HasSuffix(file.Target, "key") && string(file.Data) != value {
					return fmt.Errorf("container %s still has the old secret", c.Names)
				}
			}
		}
	}
	return nil
}

func addCanary(file mapping) {
	setKey(file, "services/web/deploy/labels/shoal.canary", "1")
	setKey(file, "services/web/deploy/labels/shoal.canary.promote", "30s")
}

func addAutoscaling(file mapping) {
	setKey(file, "services/web/deploy/labels/shoal.autoscale.max", "2")
	setKey(file, "services/web/deploy/labels/shoal.autoscale.cpu", "50")
	setKey(file, "services/web/deploy/labels/shoal.autoscale.down-window", "0s")
	setKey(file, "services/web/deploy/resources/reservations/cpus", "0.01")
}

// raiseLoad keeps the containers busy for a minute. If web runs all that time, it must get another replica.
func (s *site) raiseLoad() error {
	s.isBusy.Store(true)
	defer s.isBusy.Store(false)

	hasRun := s.findRunning(webService) != nil
	time.Sleep(time.Minute)

	web, _ := s.world.snapshot().ServiceByName(webService)
	if hasRun && web.Sleep == nil && web.Replicas() != 2 {
		return fmt.Errorf("web has %d replicas under load, want 2", web.Replicas())
	}
	return nil
}

func addJob(file mapping) {
	setKey(file, "services/report/image", "report:1")
	setKey(file, "services/report/command", []string{"sleep 2s"})
	setKey(file, "services/report/depends_on", []string{"db"})
	setKey(file, "services/report/deploy/mode", "replicated-job")
	setKey(file, "services/report/deploy/restart_policy/condition", "none")
	setKey(file, "services/report/deploy/labels/shoal.schedule", "*/3 * * * *")
}

// awaitJob waits for the next run of the job, which must find its database.
func (s *site) awaitJob() error {
	s.waitUntil(4*time.Minute, "the job runs", func() bool { return s.findRunning(jobService) != nil })
	if s.findRunning(databaseService) == nil {
		return errors.New("the job runs without its database")
	}
	return nil
}

func (s *site) backUpDump() error {
	before := s.world.dumps.Load()
	if err := s.try(asAdmin, "volume", "backup", dataVolume); err != nil {
		return err
	}
	if s.world.dumps.Load() == before {
		return errors.New("the backup has not run its dump hook")
	}
	return nil
}

func (s *site) moveVolume() error {
	hosts := s.world.hosts
	next := hosts[(slices.Index(hosts, s.dataHost())+1)%len(hosts)]
	if err := s.try(asAdmin, "volume", "move", dataVolume, next.name); err != nil {
		return err
	}

	if got := s.dataHost(); got != next {
		return fmt.Errorf("the volume is on %s, want %s", got.name, next.name)
	}
	return nil
}

func addVolumeReplica(file mapping) {
	setKey(file, "volumes/data/labels/shoal.copies", "1")
	setKey(file, "volumes/data/labels/shoal.every", "10s")
	setKey(file, "volumes/data/labels/shoal.recover-after", "30s")
}

// failOver cuts the power of the volume's node until a replica has taken over.
func (s *site) failOver() error {
	time.Sleep(20 * time.Second) // until the replica has every row
	lost := s.dataHost()

	lost.crash(true)
	s.waitUntil(3*time.Minute, "a replica has taken over", func() bool { return s.dataHost() != lost })
	lost.start()

	time.Sleep(20 * time.Second)
	return nil
}

// cleanDisks lets each node run short of space, and then has a user remove all that is unused.
func (s *site) cleanDisks() error {
	for _, h := range s.world.hosts {
		h.diskUsed.Store(89)
	}
	time.Sleep(40 * time.Second)
	for _, h := range s.world.hosts {
		h.diskUsed.Store(0)
	}

	return s.try(asAdmin, "system", "prune", "--all", "--volumes", "--force")
}

func (s *site) cutPowerOfAll() error {
	s.world.downFor(20*time.Second, true, s.world.hosts...)
	time.Sleep(40 * time.Second)
	return nil
}

func (s *site) crashLeader() error {
	leader := s.world.leader()
	if leader == nil {
		return errors.New("the swarm has no leader")
	}

	s.world.downFor(3*time.Second, false, leader)
	time.Sleep(15 * time.Second)
	return nil
}
