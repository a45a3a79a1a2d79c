package control

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// maxSwitchFailures limits the lines that a failed switch leaves in the swarm's record.
const maxSwitchFailures = 20

// Encryption tells which traffic between nodes is encrypted, and how far a switch is.
func (c *Control) Encryption(ctx context.Context) (*shoalapi.SwarmEncryption, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	return DescribeEncryption(snap), nil
}

// DescribeEncryption returns what [Control.Encryption] does, for a snapshot.
func DescribeEncryption(snap *store.Snapshot) *shoalapi.SwarmEncryption {
	e := &shoalapi.SwarmEncryption{
		Plain:    []string{},
		Public:   []string{},
		Ports:    []uint16{},
		Failures: []string{},
	}
	if s := snap.Swarm(); s != nil {
		e.Encrypts, e.Step = s.Encrypts(), s.Switch.Step
		e.Failures = append(e.Failures, s.Switch.Failures...)
	}

	for _, n := range plainNetworks(snap) {
		e.Plain = append(e.Plain, n.Spec.Name)
	}

	for n := range store.List[*cluster.Node](snap) {
		if cluster.IsPublic(n.TunnelAddr()) {
			e.Public = append(e.Public, nodeName(n))
		}
		if n.IsBehindNAT() {
			e.BehindNAT = append(e.BehindNAT, nodeName(n))
		}
		if port := n.Encryption.Port; port != 0 && !slices.Contains(e.Ports, port) {
			e.Ports = append(e.Ports, port)
		}
	}

	slices.Sort(e.Plain)
	slices.Sort(e.Public)
	slices.Sort(e.BehindNAT)
	slices.Sort(e.Ports)
	return e
}

func plainNetworks(snap *store.Snapshot) []*cluster.Network {
	return slices.DeleteFunc(slices.Collect(store.List[*cluster.Network](snap)), (*cluster.Network).Encrypted)
}

// parseEncryptLabel reports whether the swarm's labels ask for encryption, and whether they say anything about it.
func parseEncryptLabel(labels map[string]string) (on, isSet bool, err error) {
	value, isSet := labels[cluster.LabelEncrypt]
	if !isSet || value == cluster.EncryptPreparing {
		return isSet, isSet, nil
	}

	on, err = strconv.ParseBool(value)
	if err != nil {
		return false, true, invalidArgument("invalid value %q for label %s: it takes true or false",
			value, cluster.LabelEncrypt)
	}
	return on, true, nil
}

// DecideEncryption settles [cluster.LabelEncrypt] in the valid spec of a new swarm, and reports whether it is true.
// Unless the spec says otherwise, it is if the first node's tunnels end at a public address.
func DecideEncryption(spec *swarm.Spec, isPublic bool) bool {
	on, isSet, _ := parseEncryptLabel(spec.Labels)
	if !isSet && !isPublic {
		return false
	}

	on = on || !isSet
	setEncryptLabel(spec, strconv.FormatBool(on))
	return on
}

// setEncryptLabel sets the label in a copy of the spec's labels. "" removes it.
func setEncryptLabel(spec *swarm.Spec, value string) {
	labels := map[string]string{}
	maps.Copy(labels, spec.Labels)
	labels[cluster.LabelEncrypt] = value
	if value == "" {
		delete(labels, cluster.LabelEncrypt)
	}
	spec.Labels = labels
}

// updateEncryption acts on [cluster.LabelEncrypt] in s, which is about to replace old.
func updateEncryption(tx *store.Tx, old, s *cluster.Swarm) error {
	before, asked := old.Spec.Labels[cluster.LabelEncrypt], s.Spec.Labels[cluster.LabelEncrypt]
	on, isSet, err := parseEncryptLabel(s.Spec.Labels)
	isUnderWay := old.Switch.Step.Prepares()
	switch {
	case isSet && asked == before && asked != cluster.EncryptPreparing:
		return nil
	case err != nil:
		return err
	case !isSet, on && isUnderWay: // tools that replace all labels do not know of this one
		setEncryptLabel(&s.Spec, before)
		return nil
	case !on:
		setEncryptLabel(&s.Spec, "false")
		if isUnderWay {
			s.Switch = cluster.Switch{}
		}
		return nil
	}

	return beginSwitch(tx, s, before)
}

// beginSwitch starts the switch to encryption, which a job of the leader carries on. before is the label's old value.
func beginSwitch(tx *store.Tx, s *cluster.Swarm, before string) error {
	if len(plainNetworks(tx.Snapshot)) == 0 {
		if len(s.Switch.Failures) > 0 { // ask the nodes again that did not confirm the last step
			s.Switch = cluster.Switch{Step: cluster.SwitchReplacing}
		}

		encryptAll(tx, s)
		return nil
	}

	if obstacles := SwitchObstacles(tx.Snapshot); len(obstacles) > 0 {
		return errdefs.ErrFailedPrecondition.WithMessage("cannot encrypt the swarm, so nothing was changed:\n  " +
			strings.Join(limitFailures(obstacles), "\n  "))
	}

	if before == cluster.EncryptPreparing { // stored by a version to which it meant nothing
		before = ""
	}

	s.Switch = cluster.Switch{Step: cluster.SwitchTesting, Before: before}
	setEncryptLabel(&s.Spec, cluster.EncryptPreparing)
	return nil
}

// SwitchObstacles returns a line for each node that the records show to be unable to take part in a switch.
func SwitchObstacles(snap *store.Snapshot) (lines []string) {
	for n := range store.List[*cluster.Node](snap) {
		name := nodeName(n)
		switch {
		case n.IsStopped():
			lines = append(lines, fmt.Sprintf("the daemon of node %s is stopped: start it", name))
		case n.Status.State == swarm.NodeStateDown:
			lines = append(lines, fmt.Sprintf("node %s is down: bring it back, or run 'shoal node rm %[1]s'", name))
		case n.Encryption.Failure != "":
			lines = append(lines, fmt.Sprintf("node %s cannot encrypt: %s", name, n.Encryption.Failure))
		}
	}

	slices.Sort(lines)
	return lines
}

// limitFailures bounds the number and the length of lines, which hold what nodes have answered.
func limitFailures(lines []string) (limited []string) {
	for _, line := range lines[:min(len(lines), maxSwitchFailures)] {
		limited = append(limited, fmt.Sprintf("%.500s", line))
	}
	if more := len(lines) - len(limited); more > 0 {
		limited = append(limited, fmt.Sprintf("and %d more", more))
	}
	return limited
}

// EndSwitchStep ends the current step of a switch. Without failures the next step begins. With any, the switch is
// over, and the label is taken back unless the networks are marked already.
func EndSwitchStep(tx *store.Tx, failures []string) {
	s := tx.Swarm().Clone().(*cluster.Swarm)
	was := s.Switch
	switch {
	case was.Step == cluster.SwitchReplacing:
		s.Switch = cluster.Switch{Failures: limitFailures(failures)}
		tx.Write(store.PutState(s))
	case len(failures) > 0:
		s.Switch = cluster.Switch{Failures: limitFailures(failures)}
		setEncryptLabel(&s.Spec, was.Before)
		tx.Write(store.PutBoth(s))
	case was.Step == cluster.SwitchTesting:
		s.Switch.Step = cluster.SwitchShrinking
		tx.Write(store.PutState(s))
	default:
		s.Switch = cluster.Switch{Step: cluster.SwitchReplacing}
		encryptAll(tx, s)
		tx.Write(store.PutBoth(s))
	}
}

// encryptAll marks every network as encrypted, and sets the label in s, which the caller writes.
func encryptAll(tx *store.Tx, s *cluster.Swarm) {
	setEncryptLabel(&s.Spec, "true")
	for _, n := range plainNetworks(tx.Snapshot) {
		n = n.Clone().(*cluster.Network)
		n.Encrypt()
		tx.Write(store.PutState(n))
	}

	// Every creation of a network writes this claim, so none slips through as a plain one.
	if pools, exists := store.Get[*cluster.Claim](tx.Snapshot, cluster.ClaimPools); exists {
		tx.Write(store.PutSpec(pools))
	} else {
		tx.Write(store.Create(&cluster.Claim{ID: cluster.ClaimPools}))
	}
}
