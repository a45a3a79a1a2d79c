package node

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/node/hostaddr"
	"shoal.dev/shoal/internal/volume/restic"
)

const portNotChecked = "Not checked: whether its ports are free, and other nodes reach them."

// PreviewInit implements [dryrun.Node].
func (n *localNode) PreviewInit(ctx context.Context, r swarm.InitRequest) (none shoalapi.DryRunChange, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if st := n.suspended.Load(); st != nil && r.ForceNewCluster {
		return none, errdefs.ErrUnavailable.WithMessage(st.suspensionReason())
	}
	if m := n.member.Load(); m != nil && r.ForceNewCluster {
		next, err := m.planNewCluster(ctx, r)
		if err != nil {
			return none, err
		}
		return describeFounding("recover", &next,
			"This node would become the only manager, with the cluster state that it has."), nil
	}

	st, _, err := n.planInit(&r)
	if err != nil {
		return none, err
	}

	change := describeFounding("create", st, "This node would be its only manager.", portNotChecked)
	pools := fmt.Sprintf("%s, in subnets of /%d", strings.Trim(fmt.Sprint(r.DefaultAddrPool), "[]"), r.SubnetSize)
	change.Fields = append(change.Fields, shoalapi.DryRunField{Path: "DefaultAddrPool", To: pools})
	if value, ok := r.Spec.Labels[cluster.LabelEncrypt]; ok {
		change.Fields = append(change.Fields, shoalapi.DryRunField{Path: "Labels." + cluster.LabelEncrypt, To: value})
	}
	if st.UnlockKey != nil {
		change.Fields = append(change.Fields, shoalapi.DryRunField{Path: "UnlockKey", To: "(new)"})
	}
	return change, nil
}

// PreviewRestore implements [dryrun.Node].
func (n *localNode) PreviewRestore(
	ctx context.Context,
	r httpapi.RestoreRequest,
	backup io.Reader,
) (none shoalapi.DryRunChange, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	st, records, err := n.planFileRestore(ctx, r, backup)
	if err != nil {
		return none, err
	}

	snap := records.Snapshot()
	if _, err := identityFromBackup(st, snap); err != nil {
		return none, err
	}

	what := fmt.Sprintf("This node would be the only manager of the backup's %s and %s.",
		text.Count(snap.Count(cluster.KindService), "service"), text.Count(snap.Count(cluster.KindNode), "node"))
	return describeFounding("restore", st, what, portNotChecked), nil
}

// describeFounding describes the start of a swarm whose only manager has the state st.
func describeFounding(action string, st *state, notes ...string) shoalapi.DryRunChange {
	return shoalapi.DryRunChange{
		Kind:   "swarm",
		Action: action,
		Fields: []shoalapi.DryRunField{
			{Path: "AdvertiseAddr", To: st.AdvertiseAddr},
			{Path: "ListenAddr", To: st.ListenAddr},
		},
		Notes: append(warnOfForeignAddress(st.AdvertiseAddr), notes...),
	}
}

// warnOfForeignAddress returns a note if the host does not have the IP address in advertise.
func warnOfForeignAddress(advertise string) []string {
	host, _, _ := net.SplitHostPort(advertise)
	if addr, err := netip.ParseAddr(host); err != nil || hostaddr.IsAssigned(addr) {
		return nil
	}
	return []string{"WARNING: this host does not have the address " + host + ". That is right only behind NAT."}
}

// PreviewJoin implements [dryrun.Node].
func (n *localNode) PreviewJoin(ctx context.Context, r swarm.JoinRequest) (none shoalapi.DryRunChange, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	remotes, _, err := n.checkJoin(r)
	if err != nil {
		return none, err
	}

	req, _, err := n.newJoinRequest(r)
	if err != nil {
		return none, err
	}

	return shoalapi.DryRunChange{
		Kind:   "node",
		Action: "join",
		Name:   n.describe(ctx).Hostname,
		Notes: append(warnOfForeignAddress(req.AdvertiseAddr),
			"It would join the swarm of "+strings.Join(remotes, " or ")+", in the token's role.",
			"Not checked: whether that manager can be reached, and accepts the token."),
	}, nil
}

// PreviewLeave implements [dryrun.Node].
func (n *localNode) PreviewLeave(ctx context.Context, force bool) (none shoalapi.DryRunChange, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if err := n.checkLeave(force); err != nil {
		return none, err
	}

	notes := []string{"Its tasks would be removed. Its volumes and plain containers would stay."}
	switch m := n.member.Load(); {
	case m == nil || m.manager == nil:
	case len(m.manager.Managers()) == 1:
		notes = append(notes, "It is the last manager, so all state of the swarm would be erased.")
	default:
		notes = append(notes, "The swarm would have "+text.Count(len(m.manager.Managers())-1, "manager")+" left.")
	}

	return shoalapi.DryRunChange{
		Kind:   "node",
		Action: "leave",
		Name:   n.describe(ctx).Hostname,
		Notes:  append(notes, "Not checked: whether its tasks can run elsewhere, and need data that is here."),
	}, nil
}

// PreviewReaddress implements [dryrun.Node].
func (n *localNode) PreviewReaddress(ctx context.Context, addr string) (none shoalapi.DryRunChange, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	m, advertise, err := n.checkReaddress(addr)
	if err != nil || advertise == m.copyState().AdvertiseAddr {
		return none, err
	}

	return shoalapi.DryRunChange{
		Kind:   "node",
		Action: "update",
		Name:   n.describe(ctx).Hostname,
		Fields: []shoalapi.DryRunField{{Path: "AdvertiseAddr", From: m.copyState().AdvertiseAddr, To: advertise}},
		Notes:  append(warnOfForeignAddress(advertise), "Not checked: whether the leader reaches it there."),
	}, nil
}

// probePlace implements [dryrun.Config.ProbePlace].
func (b backupBackend) probePlace(
	ctx context.Context,
	name string,
	access cluster.BackupAccess,
	create bool,
) (result cluster.BackupPlaceResult, err error) {
	err = b.contact(ctx, name, func(ctx context.Context) (err error) {
		result, err = restic.Probe(ctx, access, create)
		return err
	})
	return result, err
}
