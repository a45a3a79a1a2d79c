package swarm

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/engine"
)

// This file has what decides whether a stack can sleep and wake: the hosts' memory, and the jobs of a worker.

const (
	megabyte   = 1 << 20
	hostMemory = 1000 * megabyte
	// jobTime is how long a job waits, as for a mail server, without using the CPU.
	jobTime = 8 * time.Second
)

// sleepConditions is zero until a history sets a part of it.
type sleepConditions struct {
	freeMemory, containerMemory atomic.Int64 // in bytes
	// openJobs counts the jobs that are not finished, including those that were cut off.
	openJobs atomic.Int64
}

func (c *sleepConditions) measureMemory() (free, total int64) {
	free = c.freeMemory.Load()
	if free == 0 {
		return 0, 0
	}
	return free, hostMemory
}

// isMemoryShort reports whether a stack may be unable to wake, which is a failure and no planned outage.
func (c *sleepConditions) isMemoryShort() bool {
	free, total := c.measureMemory()
	return free < total/2
}

// setMemory sets the hosts' free memory and what each container needs, and waits until the nodes have measured both.
func (u *stackUser) setMemory(s step) error {
	free, freeErr := strconv.ParseInt(s.arg(0), 10, 32)
	needed, neededErr := strconv.ParseInt(s.arg(1), 10, 32)
	u.sleep.freeMemory.Store(free * megabyte)
	u.sleep.containerMemory.Store(needed * megabyte)
	u.memory.hasBeenHarmed = u.memory.hasBeenHarmed || u.sleep.isMemoryShort()

	time.Sleep(20 * time.Second)
	return errors.Join(freeErr, neededErr)
}

// queueJobs gives jobs to the process of worker1 that runs now. They are lost when it stops.
func (u *stackUser) queueJobs(s step) error {
	count, err := strconv.ParseInt(s.arg(0), 10, 32)
	workers := u.listRunning(func(p *appProcess) bool { return p.service == "worker1" })
	if err != nil || len(workers) == 0 {
		return errors.Join(err, errors.New("jobs need a number, and a worker that runs"))
	}

	u.sleep.openJobs.Add(count)
	go func() {
		for range count {
			if time.Sleep(jobTime); !workers[0].isAlive() {
				return
			}
			workers[0].finishedJobs.Add(1)
			u.sleep.openJobs.Add(-1)
		}
	}()
	return nil
}

func (u *stackUser) expectJobsDone(step) error {
	if open := u.sleep.openJobs.Load(); open > 0 {
		return fmt.Errorf("%d jobs are not done", open)
	}
	return nil
}

// expectServed wants a request to succeed that needs the whole stack.
func (u *stackUser) expectServed(step) error {
	got := u.world.sendRequest(0, newRequest(http.MethodPost, visitorAddress, u.visitors.token))
	if got.Code != http.StatusOK {
		return fmt.Errorf("got %d", got.Code)
	}
	return nil
}

// Activity counts a byte for each job that the container's program has finished.
func (e appEngine) Activity(ctx context.Context, name string) (engine.Activity, error) {
	activity, err := e.Engine.Activity(ctx, name)
	if p := e.oracle.findProcess(func(p *appProcess) bool { return p.id == name }); p != nil {
		activity.WrittenBytes = p.finishedJobs.Load()
	}
	return activity, err
}
