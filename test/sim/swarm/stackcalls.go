package swarm

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	networkfake "shoal.dev/shoal/internal/network/fake"
)

// This file has the connections that meet a sleeping service, and the programs outside the stack that make them.

// A container with one of these variables connects to the stack's service of that name.
const (
	// callsVariable makes it do so for a moment, again and again. The pause is PAUSE_SECONDS, or else visitInterval.
	callsVariable = "CALLS"
	// poolsVariable makes it keep one idle connection.
	poolsVariable = "POOLS"
)

// dial sends SYNs to those of the named services that exist, until the host's rules let them pass or TCP gives up. The
// caller must call hangUp.
func (p *appProcess) dial(services ...string) (hangUp func()) {
	var calls []*networkfake.Call
	for _, name := range services {
		s, exists := p.oracle.world.snapshot().ServiceByName(stackName + "_" + name)
		if !exists {
			continue
		}

		call := p.kernel.Dial(p.id, s.ID)
		calls = append(calls, call)
		for began := time.Now(); !call.SendSYN() && p.isAlive() && time.Since(began) < sleep.MaxWakeTime; {
			time.Sleep(time.Second)
		}
	}

	return func() {
		for _, call := range calls {
			call.Close()
		}
	}
}

// startCalling begins what the process's variables ask for.
func (p *appProcess) startCalling() {
	if service := findVariable(p.env, callsVariable); service != "" {
		go p.callAgainAndAgain(service)
	}
	if service := findVariable(p.env, poolsVariable); service != "" {
		go p.keepConnection(service)
	}
}

func (p *appProcess) callAgainAndAgain(service string) {
	pause := visitInterval
	if seconds, err := strconv.Atoi(findVariable(p.env, "PAUSE_SECONDS")); err == nil {
		pause = time.Duration(seconds) * time.Second
	}

	for ; p.isAlive(); time.Sleep(pause) {
		if p.connect(service) == nil && p.isAlive() {
			p.oracle.reportf(ruleRequests, "a call of %s to %s has failed", p.task, service)
		}
	}
}

func (p *appProcess) keepConnection(service string) {
	defer p.dial(service)()

	server := p.connect(service)
	for ; p.isAlive(); time.Sleep(time.Second) {
		if server == nil || !server.isAlive() {
			p.oracle.reportf(ruleRequests, "%s has lost its connection to %s", p.task, service)
			return
		}
	}
}

// expectSleeping wants one service to be asleep, whatever else runs.
func (u *stackUser) expectSleeping(s step) error {
	svc, exists := u.world.snapshot().ServiceByName(stackName + "_" + s.arg(0))
	if !exists || !cluster.MaySleep(&svc.Spec) || !svc.IsAsleep() {
		return errors.New("it is awake")
	}

	if running := u.listRunning(func(p *appProcess) bool { return p.service == s.arg(0) }); len(running) > 0 {
		return fmt.Errorf("%s runs", running[0].task)
	}
	return nil
}
