package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/monitor/doctor"
)

// setAsidePrefix begins the name of a folder in the swarm directory that holds the files of a damaged manager.
const setAsidePrefix = "damaged-"

// suspendDamaged keeps a node with an unusable state, identity or Raft log out of the swarm. Its tasks keep running,
// and standalone containers still work. n.mu must be held.
func (n *localNode) suspendDamaged(st *state, cause error) {
	switch {
	case n.mayBeOnlyManager(st):
		st.damage = fmt.Sprintf("This manager takes no part in the swarm: %s. "+
			"It may have the only copy of the cluster state. Put back an intact copy of what is damaged, "+
			`and restart shoald. If you have none, see "A file is damaged" in "shoal docs troubleshooting".`, cause)
	case st.Role == swarm.NodeRoleManager:
		st.damage = fmt.Sprintf("This manager takes no part in the swarm: %s. "+
			`If others are left: "docker swarm leave --force" here, "docker node demote %s" and "docker node rm %s" `+
			`there, and join again. If not, see "A file is damaged" in "shoal docs troubleshooting".`,
			cause, st.NodeID, st.NodeID)
	default:
		st.damage = fmt.Sprintf("This node takes no part in the swarm: %s. "+
			`Run "docker swarm leave --force" here, remove the node on a manager, and join again.`, cause)
	}

	n.suspended.Store(st)
	n.control.Deactivate(st.damage)
	n.log.Error("this node's swarm files are unusable: its tasks keep running, but it takes no part in the swarm",
		"node", st.NodeID, "error", cause)
}

// mayBeOnlyManager reports whether the node is a manager that knows of no other. st is empty if state.json is lost.
func (n *localNode) mayBeOnlyManager(st *state) bool {
	isManager := st.Role == swarm.NodeRoleManager || hasRaftDir(n.swarmDir())
	return isManager && !slices.ContainsFunc(st.Managers, func(p swarm.Peer) bool { return p.NodeID != st.NodeID })
}

func hasRaftDir(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "raft"))
	return !errors.Is(err, os.ErrNotExist)
}

// adviseOnDamage returns the command that the doctor suggests for a damaged node.
func (n *localNode) adviseOnDamage(st *state) string {
	if n.mayBeOnlyManager(st) {
		return "shoal docs troubleshooting"
	}
	return "shoal swarm leave --force"
}

// setSwarmFilesAside moves the files of a damaged manager into a new folder, since most of them are intact.
func (n *localNode) setSwarmFilesAside() error {
	dir := n.swarmDir()
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}

	aside, err := os.MkdirTemp(dir, setAsidePrefix+time.Now().UTC().Format(time.DateOnly)+"-")
	if err != nil {
		return err
	}
	n.log.Warn("setting the damaged manager's files aside", "folder", aside)

	for _, e := range entries {
		if e.Name() == stateFile || strings.HasPrefix(e.Name(), setAsidePrefix) {
			continue
		}
		if err := durable.Rename(filepath.Join(dir, e.Name()), filepath.Join(aside, e.Name())); err != nil {
			return err
		}
	}

	// This goes last: after a crash, a node without it would delete the remaining files when it next joins a swarm.
	if err := durable.Rename(statePath(dir), statePath(aside)); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// findSetAside returns a warning for each folder of setSwarmFilesAside.
func (n *localNode) findSetAside() (findings []doctor.Finding) {
	entries, _ := os.ReadDir(n.swarmDir()) // the check of the disk reports an unreadable data root
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), setAsidePrefix) {
			found := filepath.Join(n.swarmDir(), e.Name()) + " holds the cluster state and secrets of a damaged " +
				"manager: delete it once your swarm is complete again"
			findings = append(findings, doctor.Finding{Check: "records", Level: doctor.Warning, Found: found})
		}
	}
	return findings
}
