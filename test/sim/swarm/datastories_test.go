//go:build !race

package swarm

import (
	"slices"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/homes"
)

func (r *dataRun) homeOf(volume string) *host { return r.oracle.hosts[r.record(volume).Home] }

func (r *dataRun) holderOf(volume string) *host {
	return r.oracle.hosts[homes.CopyNodes(r.record(volume))[0]]
}

func (r *dataRun) statusOf(volume string) cluster.VolumeStatus {
	all := r.listVolumes()
	return all[slices.IndexFunc(all, func(v cluster.VolumeStatus) bool { return v.Name == volume })]
}

// moveAway moves a volume to another worker, and returns the host that it has left.
func (r *dataRun) moveAway(volume string) *host {
	former := r.homeOf(volume)
	r.move(volume, r.workers[(slices.Index(r.workers, former)+1)%len(r.workers)])
	advanceTime(5 * time.Second)
	if r.homeOf(volume) == former {
		r.failf("%s has not moved", volume)
	}
	return former
}

func missDiskAt(at mountPoint) func(*dataRun) {
	return func(r *dataRun) {
		r.bootWithoutDisk(r.homeOf("db"), "db", at, false)
		r.bootWithoutDisk(r.homeOf("files1"), "files1", at, false)
		r.passADay()
	}
}

// dataStories holds sequences that random steps take many seeds to hit.
var dataStories = map[string]func(*dataRun){
	"no disk at volumes":  missDiskAt(atVolumes),
	"no disk at a folder": missDiskAt(atFolder),
	"no disk at _data":    missDiskAt(atData),

	"a disk dies after a move": func(r *dataRun) {
		r.moveAway("files1")
		r.bootWithoutDisk(r.homeOf("files1"), "files1", atVolumes, true)
		r.passADay()
	},
	"the former home misses its disk meanwhile": func(r *dataRun) {
		former := r.moveAway("files1")
		r.bootWithoutDisk(r.homeOf("files1"), "files1", atVolumes, true)
		advanceTime(downTime)
		r.bootWithoutDisk(former, "files1", atVolumes, false)
		r.passADay()
	},
	"the last copy's node is to be scrapped": func(r *dataRun) {
		r.bootWithoutDisk(r.homeOf("db"), "db", atData, true)
		r.scrap(r.holderOf("db"))
	},
	"the home from before a recovery is to be scrapped": func(r *dataRun) {
		former := r.homeOf("db")
		r.powerOff(former)
		advanceTime(downTime)
		r.recoverVolume(r.statusOf("db"))
		advanceTime(time.Second)

		for _, h := range r.workers {
			if h != former {
				r.bootWithoutDisk(h, "db", atVolumes, true)
			}
		}
		r.scrap(former)
	},
	"the last copy's node joins again": func(r *dataRun) {
		holder := r.holderOf("db")
		r.bootWithoutDisk(r.homeOf("db"), "db", atData, true)
		advanceTime(downTime)
		r.removeNode(holder)
		r.bringBack(holder)
		r.passADay()
	},
	"a copy from an earlier membership is the last": func(r *dataRun) {
		former := r.holderOf("db")
		r.removeNode(former)
		advanceTime(downTime)
		r.bringBack(former)

		holder := r.holderOf("db")
		r.bootWithoutDisk(r.homeOf("db"), "db", atData, true)
		r.bootWithoutDisk(holder, "db", atVolumes, true)
		r.passADay()
	},
	"a former holder's copy is the last": func(r *dataRun) {
		former := r.holderOf("db")
		r.powerOff(former)
		advanceTime(downTime)
		r.bringBack(former)
		advanceTime(downTime)

		holder := r.holderOf("db")
		r.bootWithoutDisk(r.homeOf("db"), "db", atData, true)
		r.bootWithoutDisk(holder, "db", atVolumes, true)
		r.passADay()
	},
	"the home joins again while a second replica waits": func(r *dataRun) {
		r.removeNode(r.homeOf("db"))
		r.scale(dbService, 2)
	},
	"the home joins again": func(r *dataRun) { r.removeNode(r.homeOf("db")) },
	"scaling down while the first replica is off": func(r *dataRun) {
		r.scale(dbService, 2)
		r.expectTasks()
		r.powerOff(r.homeOf("db"))
		advanceTime(downTime)
		r.scale(dbService, 1)
		advanceTime(downTime)
	},
	"a removed stack outlasts a wrong clock": func(r *dataRun) {
		r.moveAway("files1")
		r.removeStack()
		r.jumpClock(downTime)
		r.passADay()
	},
}

func TestStoriesOfTheLastCopy(t *testing.T) {
	for name, story := range dataStories {
		t.Run(name, func(t *testing.T) {
			runWithData(t, dataSetup{managers: 1, workers: 3, onWorkers: true}, story)
		})
	}
}
