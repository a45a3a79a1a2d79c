//go:build !race

package swarm

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

var dataSeeds = flag.Uint64("swarm.dataseeds", 10, "how many seeds TestTheLastCopyIsNeverLost runs; one with -short")

// dataRun is a swarm with a stack that writes, and a user who does to it what loses data elsewhere.
type dataRun struct {
	*world
	oracle            *dataOracle
	managers, workers []*host

	// What the user deploys.
	dbVolumes []string
	dbLabels  map[string]string
	replicas  map[string]uint64 // by service
	version   uint64

	awayDisks []awayDisk
	swaps     int
}

// dataSetup holds the choices that are fixed for a run.
type dataSetup struct {
	managers, workers int
	recoverAfter      bool
	twoVolumes        bool
	onWorkers         bool // the managers are drained until the faults end
}

// runWithData deploys the stack, and runs do. Then all faults end, and every task must come to run with its data.
func runWithData(t *testing.T, setup dataSetup, do func(*dataRun)) *dataOracle {
	t.Helper()
	oracle := &dataOracle{
		sets:     map[string]*dataSet{},
		epochs:   map[string]uint64{},
		hosts:    map[string]*host{},
		activeAt: map[string]time.Time{},
	}
	runScenarioWith(t, runOptions{Volumes: true}, setup.managers, setup.workers, func(_ *testing.T, w *world) {
		r := newDataRun(w, setup, oracle)
		done := make(chan struct{})
		defer close(done)
		go oracle.run(done)

		if setup.onWorkers {
			for _, m := range r.managers {
				r.setAvailability(m, swarm.NodeAvailabilityDrain)
			}
		}

		r.deployStack()
		r.expectTasks()
		advanceTime(10 * time.Second) // for a copy with data

		do(r)
		r.expectRecovery()

		// What was removed or scaled away has to be there too.
		r.replicas[filesService] = 2
		r.deployStack()
		r.expectTasks()
	})
	return oracle
}

func newDataRun(w *world, setup dataSetup, oracle *dataOracle) *dataRun {
	r := &dataRun{
		world:     w,
		oracle:    oracle,
		managers:  w.hosts[:setup.managers],
		workers:   w.hosts[setup.managers:],
		dbVolumes: []string{"db"},
		dbLabels:  map[string]string{cluster.LabelCopies: "1", cluster.LabelEvery: "10s"},
		replicas:  map[string]uint64{dbService: 1, filesService: 1},
	}
	if setup.recoverAfter {
		r.dbLabels[cluster.LabelRecoverAfter] = "40s"
	}
	if setup.twoVolumes {
		r.dbVolumes = append(r.dbVolumes, "log")
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	oracle.world, w.onCommit = w, oracle.noteRecords
	return r
}

func (r *dataRun) hasFailed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.violations) > 0
}

func (r *dataRun) expectRecovery() {
	if !r.hasFailed() {
		r.endFaults()
		r.expectTasks()
	}
}

// record returns the record of the data that a volume name stands for, or an empty one.
func (r *dataRun) record(name string) *cluster.Volume {
	for v := range r.snapshot().VolumesByName(name) {
		if !isScratch(v) {
			return v
		}
	}
	return &cluster.Volume{ID: name, Name: name}
}

// dataStep is something that happens to a volume, or to a host that has a part in it.
type dataStep struct {
	weight int
	name   string
	do     func()
}

// randomStep chooses a volume, a host and what happens to them. It draws as many numbers whatever the swarm's state.
func (r *dataRun) randomStep(rng *rand.Rand) dataStep {
	name := []string{"db", "db", "files1", "files1", "files2"}[rng.IntN(5)]
	v := r.record(name)
	other := r.hosts[rng.IntN(len(r.hosts))]

	// Two in five steps hit the home, and as many a node with a copy or old data.
	others := slices.DeleteFunc(v.Nodes(), func(id string) bool { return id == v.Home })
	h, pick := other, rng.IntN(30)
	switch {
	case pick < 12 && v.Home != "":
		h = cmp.Or(r.hostOf(v.Home), h)
	case pick < 24 && len(others) > 0:
		h = cmp.Or(r.hostOf(others[pick%len(others)]), h)
	}

	worker := r.workers[rng.IntN(len(r.workers))]
	if slices.Contains(r.workers, h) {
		worker = h
	}

	at := []mountPoint{atVolumes, atFolder, atData}[rng.IntN(3)]
	service := []string{dbService, dbService, filesService}[rng.IntN(3)]
	if len(r.dbVolumes) > 1 {
		// A second replica on the node of just one of the first's volumes keeps those apart, with no way out named.
		service = filesService
	}

	replicas := 3 - r.replicas[service]
	jump := time.Duration(rng.IntN(3)) * 5 * time.Second
	lag := time.Duration(rng.IntN(150)) * time.Millisecond

	steps := []dataStep{
		{8, "volume move " + name + " " + other.name, func() { r.move(v.ID, other) }},
		{2, fmt.Sprintf("volume move %s %s, and the home's disk dies after %v", name, other.name, lag), func() {
			if home := r.hostOf(v.Home); r.move(v.ID, other) {
				advanceTime(lag)
				r.bootWithoutDisk(home, name, at, true)
			}
		}},
		{3, h.name + " is drained", func() { r.setAvailability(h, swarm.NodeAvailabilityDrain) }},
		{3, "stack rm", r.removeStack},
		{5, "stack deploy", r.deployStack},
		{3, "an update of " + service, func() { r.version++; r.deploy(service) }},
		{8, fmt.Sprintf("service scale %s=%d", service, replicas), func() { r.scale(service, replicas) }},
		{4, worker.name + " leaves and is removed", func() { r.removeNode(worker) }},
		{4, worker.name + " is switched off, to be scrapped", func() { r.scrap(worker) }},
		{8, "the user follows the advice", r.followAdvice},
		{5, h.name + " " + losePower, func() { r.powerOff(h) }},
		{2, h.name + " " + kill, func() { h.crash(false) }},
		{2, h.name + " " + stopDaemon, h.stop},
		{3, h.name + " " + isolate, func() { r.cutOff(h) }},
		{7, fmt.Sprintf("%s boots without its disk for %s at %s", h.name, name, at),
			func() { r.bootWithoutDisk(h, name, at, false) }},
		{3, fmt.Sprintf("%s has a dead disk for %s at %s", h.name, name, at),
			func() { r.bootWithoutDisk(h, name, at, true) }},
		{3, fmt.Sprint("the leader's clock is a year ahead, for ", jump), func() { r.jumpClock(jump) }},
		{6, "a day passes", r.passADay},
		{10, h.name + " is back", func() { r.bringBack(h) }},
		{5, other.name + " is back", func() { r.bringBack(other) }},
		{6, "the managers are back", func() {
			for _, m := range r.managers {
				r.bringBack(m)
			}
		}},
	}

	n := rng.IntN(100) // the sum of the weights
	return steps[slices.IndexFunc(steps, func(s dataStep) bool { n -= s.weight; return n < 0 })]
}

// runRandomSteps runs three rounds of overlapping faults, and lets the swarm recover between them.
func (r *dataRun) runRandomSteps(rng *rand.Rand) {
	for round := range 3 {
		if round > 0 {
			r.expectRecovery()
		}

		for range 10 {
			step, pause := r.randomStep(rng), randomDuration(rng, time.Second, 15*time.Second)
			if rng.IntN(3) == 0 { // in the middle of what the step has begun
				pause /= 20
			}
			if r.hasFailed() {
				return
			}

			r.tracef("> %s", step.name)
			step.do()
			advanceTime(pause)
		}
	}
}

// TestTheLastCopyIsNeverLost mixes faults of disks, hosts and clocks with a user's commands, while each task writes a
// rising number. An oracle reads all disks after every write. A task must find the last write, or exactly what the
// replica had that took over. After each round the user follows the advice of `volume ls --swarm`, and every slot must
// write again. Backups are not simulated.
func TestTheLastCopyIsNeverLost(t *testing.T) {
	from, n := *first, *dataSeeds
	switch {
	case *seed != 0:
		from, n = *seed, 1
	case testing.Short():
		n = 1
	}

	var writes, moves, recoveries int
	for s := from; s < from+n; s++ {
		t.Run(fmt.Sprint(s), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(s, 0xda7a))
			setup := dataSetup{managers: 1, workers: 3, recoverAfter: rng.IntN(3) == 0, twoVolumes: rng.IntN(3) == 0}
			if rng.IntN(5) == 0 {
				setup.managers, setup.workers = 3, 2
			}

			o := runWithData(t, setup, func(r *dataRun) { r.runRandomSteps(rng) })
			writes, moves, recoveries = writes+o.serial, moves+o.moves, recoveries+o.recoveries
			if t.Failed() {
				t.Logf("%+v\nagain: go test ./test/sim/swarm -run TestTheLastCopyIsNeverLost -count=20 -swarm.seed=%d",
					setup, s)
			}
		})
	}

	t.Logf("%d writes, %d volumes moved, %d recovered", writes, moves, recoveries)
	if n >= 10 && (moves == 0 || recoveries == 0) {
		t.Error("the runs exercised too little to be meaningful")
	}
}
