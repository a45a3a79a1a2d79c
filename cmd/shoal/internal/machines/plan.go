package machines

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// wantedManagers is the smallest number of managers that survives the loss of one.
const wantedManagers = 3

// plan is the swarm that `up` has chosen for its machines.
type plan struct {
	// swarm is nil if one must be created.
	swarm *swarmView
	// needsConfirmation means that machines would join a swarm that the arguments do not make obvious.
	needsConfirmation bool
}

// choosePlan picks the swarm. named is that of the first manager among machines, and current that of the current
// context; either may be nil. isNew stands for --new.
func choosePlan(machines []*machine, named, current *swarmView, isNew bool) (plan, error) {
	members := slices.DeleteFunc(slices.Clone(machines), (*machine).isBare)
	hasBare := len(members) < len(machines)

	chosen := named
	if current != nil && !isNew && (hasBare || named == nil) {
		chosen = current
	}

	// An interrupted run has left a swarm that its founder started and that has only machines from the list.
	resumes := false
	if f := founder(machines); chosen != nil && f != nil {
		resumes = chosen.node(f.facts.NodeID) != nil && len(chosen.nodes) == len(members)
	}
	if isNew && !resumes {
		chosen = nil
	}

	var errs []error
	for _, m := range members {
		if chosen == nil || chosen.node(m.facts.NodeID) == nil {
			errs = append(errs, errorOn(m.name(), m.foreignSwarmError(chosen)))
		}
	}

	return plan{swarm: chosen, needsConfirmation: chosen != nil && hasBare && !resumes}, errors.Join(errs...)
}

// founder returns the machine that creates a new swarm, or nil if all have role=worker. The choice does not depend on
// the machines' state, so a repeated command finds the same one.
func founder(machines []*machine) *machine {
	for _, role := range []swarm.NodeRole{swarm.NodeRoleManager, ""} {
		if i := slices.IndexFunc(machines, func(m *machine) bool { return m.fixedRole() == role }); i >= 0 {
			return machines[i]
		}
	}

	return nil
}

// fixedRole returns the role that the machine must get, or "" if it can have either.
func (m *machine) fixedRole() swarm.NodeRole {
	if m.role == "" && m.seemsBehindNAT {
		return swarm.NodeRoleWorker
	}
	return m.role
}

func (m *machine) foreignSwarmError(chosen *swarmView) error {
	var managers []string
	for _, peer := range m.membership.RemoteManagers {
		managers = append(managers, peer.Addr)
	}

	text := "already in a swarm, which is managed by " + strings.Join(managers, ", ")
	if chosen != nil {
		text += "\nthat is not " + chosen.String()
	}

	return fmt.Errorf("%s\nto free the machine, run there: shoal swarm leave\n"+
		"to use its swarm, run: shoal up USER@MANAGER", text)
}

// filterBare returns the machines that are in no swarm.
func filterBare(machines []*machine) []*machine {
	return slices.DeleteFunc(slices.Clone(machines), func(m *machine) bool { return !m.isBare() })
}

// assignRoles sets the role in which each machine joins a swarm that has this many managers. It aims for three
// managers, and otherwise adds none beyond the first, because two are less available than one.
func assignRoles(machines []*machine, managers int) error {
	var undecided []*machine
	for _, m := range machines {
		m.joinsAs = m.fixedRole()
		switch m.joinsAs {
		case swarm.NodeRoleManager:
			managers++
		case "":
			undecided = append(undecided, m)
		}
	}

	wanted := wantedManagers
	if managers+len(undecided) < wanted {
		wanted = 1
	}

	for _, m := range undecided {
		m.joinsAs = swarm.NodeRoleWorker
		if managers < wanted {
			m.joinsAs = swarm.NodeRoleManager
			managers++
		}
	}

	if managers == 0 && slices.ContainsFunc(machines, (*machine).joinsBesideDocker) {
		return errors.New("a new swarm needs a manager: add one of Docker's, or add ,role=manager to a machine")
	}
	if managers == 0 {
		return errors.New("a new swarm needs a manager: remove role=worker from one machine")
	}

	return nil
}
