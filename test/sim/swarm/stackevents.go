package swarm

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/timespec"
	"shoal.dev/shoal/internal/volume/homes"
)

// This file has what happens to a stack without a command.

// listEvents returns the steps of this file, by their first words.
func listEvents() map[string]verb {
	return map[string]verb{
		"crash":     {harmful, (*stackUser).takeHostDown},
		"cut power": {harmful, (*stackUser).cutPower},
		"lose":      {harmful, (*stackUser).loseHost},
		"replace":   {harmful, (*stackUser).replaceLostHost},
		"disks":     {harmless, (*stackUser).fillDisks},
		"starts":    {passing, func(u *stackUser, s step) error { return u.flip(&u.refusesStarts, s, "fail", "work") }},
		"load":      {passing, func(u *stackUser, s step) error { return u.flip(&u.isBusy, s, "high", "low") }},
		"visitors":  {harmless, (*stackUser).directVisitors},

		"memory":                {passing, (*stackUser).setMemory},
		"queue jobs":            {passing, (*stackUser).queueJobs},
		"heal code":             {passing, (*stackUser).healCode},
		"kill next client":      {passing, (*stackUser).planClientsDeath},
		"crash leader at":       {passing, (*stackUser).planLeadersDeath},
		"strike restore during": {passing, (*stackUser).planStrike},
	}
}

// flip sets a switch by the step's argument.
func (u *stackUser) flip(flag interface{ Store(bool) }, s step, on, off string) error {
	if s.arg(0) != on && s.arg(0) != off {
		return fmt.Errorf("got %q, want %s or %s", s.arg(0), on, off)
	}

	flag.Store(s.arg(0) == on)
	u.memory.hasBeenHarmed = u.memory.hasBeenHarmed || u.refusesStarts.Load()
	return nil
}

// healCode lets the folder's code work from now on, as when its failure was the database's.
func (u *stackUser) healCode(step) error {
	u.fixCode(u.folder.Code)
	return nil
}

// findHosts returns the hosts that a word names: "leader", "all" or a name.
func (u *stackUser) findHosts(word string) ([]*host, error) {
	isOther := func(h *host) bool { return word != "all" && word != h.name }
	hosts := slices.DeleteFunc(slices.Clone(u.world.hosts), isOther)
	if word == "leader" {
		hosts = slices.DeleteFunc([]*host{u.world.leader()}, func(h *host) bool { return h == nil })
	}
	if len(hosts) == 0 {
		return nil, fmt.Errorf("there is no host %q", word)
	}
	return hosts, nil
}

// takeHostDown kills daemons for a time. Their containers go on.
func (u *stackUser) takeHostDown(s step) error { return u.interrupt(s, false) }

func (u *stackUser) cutPower(s step) error { return u.interrupt(s, true) }

func (u *stackUser) interrupt(s step, isPowerLoss bool) error {
	hosts, err := u.findHosts(s.arg(0))
	outage, timeErr := timespec.Duration(s.arg(1))
	if err := errors.Join(err, timeErr); err != nil {
		return err
	}

	hosts = slices.DeleteFunc(hosts, func(h *host) bool { return h == u.memory.lostHost })
	if u.app.has(automaticFailover) {
		u.agreeToReplicas(hosts...)
	}
	u.faults.Go(func() { u.world.downFor(outage, isPowerLoss, hosts...) })
	return nil
}

// agreeToReplicas lets the volumes of the hosts go back to their replicas, as the user does with a label or a command.
func (u *stackUser) agreeToReplicas(hosts ...*host) {
	for v := range store.List[*cluster.Volume](u.world.snapshot()) {
		for _, node := range homes.CopyNodes(v) {
			if slices.Contains(hosts, u.world.hostOf(v.Home)) {
				u.agreeToGoBack(findPathOfVolume(v.Name), v.Reports[node].CopiedAt)
				u.editData(func(d *appData) { d.mayBeOlder = true })
			}
		}
	}
}

// loseHost destroys a machine with its disks, and waits until the managers have noticed.
func (u *stackUser) loseHost(s step) error {
	hosts, err := u.findHosts(s.arg(0))
	if err != nil || u.memory.lostHost != nil { // a second loss would take the quorum
		return err
	}

	u.agreeToReplicas(hosts[0])
	hosts[0].destroy()
	u.memory.lostHost, u.memory.now.mayDeleteData = hosts[0], true
	clear(u.memory.checkpoints)

	time.Sleep(40 * time.Second)
	return nil
}

// replaceLostHost joins a new machine in the place of the lost one, which the user must have removed.
func (u *stackUser) replaceLostHost(step) error {
	h := u.memory.lostHost
	if h == nil {
		return errors.New("no host is lost")
	}

	u.memory.lostHost = nil
	if h.start(); !u.world.rejoin(h, u.app.has(threeManagers)) {
		return errors.New("the new machine cannot join")
	}
	return nil
}

// fillDisks sets how full all disks are, in percent, and waits until the nodes have noticed.
func (u *stackUser) fillDisks(s step) error {
	percent, err := strconv.ParseInt(s.arg(0), 10, 32)
	for _, h := range u.world.hosts {
		h.diskUsed.Store(int32(percent))
	}

	time.Sleep(65 * time.Second)
	return err
}

func (u *stackUser) directVisitors(s step) error {
	habit := visitorHabit(s.arg(0))
	if !slices.Contains([]visitorHabit{steadyVisits, denseVisits, noVisits, visitsAfterNaps}, habit) {
		return fmt.Errorf("visitors are %s, %s, %s or %s", steadyVisits, denseVisits, noVisits, visitsAfterNaps)
	}

	u.visitors.setHabit(habit)
	return nil
}

func (u *stackUser) planClientsDeath(s step) (err error) {
	u.nextClient.isPlanned = true
	u.nextClient.diesAt, err = strconv.ParseInt(s.arg(0), 10, 64)
	return err
}

func (u *stackUser) planLeadersDeath(s step) (err error) {
	u.nextClient.isPlanned, u.memory.now.hasFault = true, true
	u.nextClient.leaderDies, err = strconv.ParseInt(s.arg(0), 10, 64)
	return err
}

// crashLeaderAtWrite has the leader crash at a point of writing its log, or after two seconds, and returns it.
func (u *stackUser) crashLeaderAtWrite(n int64) *host {
	leader := u.world.leader()
	leader.crashAt.Store(n)
	u.faults.Go(func() {
		time.Sleep(2 * time.Second)
		leader.crashAt.Store(0)
		u.world.downFor(0, false, leader)
	})
	return leader
}

// plannedStrike is a power cut that waits for the cluster state to reach some point.
type plannedStrike struct {
	isDue  stateCheck
	victim *host
	outage time.Duration
}

// planStrike cuts a host's power as soon as the stack's first restore has reached a step.
func (u *stackUser) planStrike(s step) error {
	isDue := listRestoreSteps(stackName)[s.arg(0)]
	if isDue == nil {
		return fmt.Errorf("a restore has no step %q", s.arg(0))
	}

	hosts, err := u.findHosts(s.arg(1))
	outage, timeErr := timespec.Duration(s.arg(2))
	if err := errors.Join(err, timeErr); err != nil {
		return err
	}

	u.strike.Store(&plannedStrike{isDue, hosts[0], outage})
	u.memory.now.hasFault = true
	return nil
}

func (u *stackUser) strikeIfDue(snap *store.Snapshot) {
	if s := u.strike.Load(); s != nil && s.isDue(snap) {
		u.strike.Store(nil)
		u.faults.Go(func() { u.world.downFor(s.outage, true, s.victim) })
	}
}
