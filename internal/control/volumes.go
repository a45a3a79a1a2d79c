package control

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/passwords"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/volume/homes"
)

// maxAdoptedSlots limits the slots in a request to adopt a volume.
const maxAdoptedSlots = 1024

var slotPattern = regexp.MustCompile(`^([a-zA-Z0-9][a-zA-Z0-9_.-]{0,254})\.([1-9][0-9]{0,8})$`)

// SwarmVolumes describes the volumes whose homes are known: the one that ref names, or all if it is empty.
func (c *Control) SwarmVolumes(ctx context.Context, ref string) ([]cluster.VolumeStatus, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	view := visible.To(ctx)
	all := view.Volumes(snap, homes.List(snap, m.Store.Now()))
	if ref == "" {
		return all, nil
	}

	v, err := findVisibleVolume(view, snap, ref)
	if err != nil {
		return nil, err
	}

	all = slices.DeleteFunc(all, func(s cluster.VolumeStatus) bool { return s.ID != v.ID })
	if len(all) == 1 && roles.Require(ctx, roles.Administer, "") == nil { // it may name other stacks' secrets
		all[0].EarlierPasswords = passwords.ListEarlier(snap, v)
	}
	return all, nil
}

// findVolumes returns the volumes that an ID, a name or HOME:NAME refers to, of which there is at least one.
func findVolumes(view visible.View, snap *store.Snapshot, ref string) ([]*cluster.Volume, error) {
	var found []*cluster.Volume
	for v := range visible.List[*cluster.Volume](view, snap) {
		if isNamedBy(snap, v, ref) && homes.HoldsData(v) {
			found = append(found, v)
		}
	}

	if len(found) == 0 {
		return nil, unknownVolume(view, snap, ref)
	}
	return found, nil
}

// isNamedBy reports whether ref is a volume's ID, its name, or NODE:NAME.
func isNamedBy(snap *store.Snapshot, v *cluster.Volume, ref string) bool {
	return ref == v.ID || ref == v.Name || ref == homes.Hostname(snap, v.Home)+":"+v.Name
}

func unknownVolume(view visible.View, snap *store.Snapshot, name string) error {
	hint := "see shoal volume ls --swarm"
	for s := range store.List[*cluster.Service](snap) {
		switch {
		case !view.SeesValues(s.Spec.Labels[cluster.LabelStack]): // the hint would tell of its mounts
		case !hasFollowableData(s) || !slices.Contains(homes.Names(homes.NextTask(s, 1)), name):
		case s.FollowsData(snap.Swarm()):
			hint = "it is known once a task of " + s.Spec.Name + " has run with local data in it"
		default:
			hint = "first run shoal service update --data follow " + s.Spec.Name
		}
	}

	return errdefs.ErrNotFound.WithMessage(fmt.Sprintf("the swarm knows no volume %q: %s", name, hint))
}

// findVolume is [findVisibleVolume] among all volumes, for changes, which take an admin.
func findVolume(snap *store.Snapshot, ref string) (*cluster.Volume, error) {
	return findVisibleVolume(visible.Whole(), snap, ref)
}

// findVisibleVolume returns the only volume that ref refers to or, of several, the only one that a task needs.
func findVisibleVolume(view visible.View, snap *store.Snapshot, ref string) (*cluster.Volume, error) {
	found, err := findVolumes(view, snap, ref)
	if err != nil {
		return nil, err
	}
	if len(found) == 1 {
		return found[0], nil
	}

	// The name of another stack's or service's data is no choice among replicas.
	isIdle := func(v *cluster.Volume) bool { return len(homes.Needs(snap, v)) == 0 }
	needed := slices.DeleteFunc(slices.Clone(found), isIdle)
	isForeign := func(v *cluster.Volume) bool { return !slices.Equal(v.Owners, found[0].Owners) }
	if len(needed) != 1 || slices.ContainsFunc(found, isForeign) {
		return nil, ambiguousVolume(snap, ref, found)
	}

	return needed[0], nil
}

func ambiguousVolume(snap *store.Snapshot, ref string, found []*cluster.Volume) error {
	var refs []string
	for _, v := range found {
		refs = append(refs, homes.Ref(snap, v))
	}

	slices.Sort(refs)
	return invalidArgument("volume %s is on %d nodes: name one of %s", ref, len(found), strings.Join(refs, ", "))
}

// findNodeForData returns the node that ref names. Of a new machine and lost ones with its hostname, that is the first.
func findNodeForData(snap *store.Snapshot, ref string) (*cluster.Node, error) {
	n, err := findRecord(snap, "node", ref, nodeName)
	if err == nil {
		return n, nil
	}

	up := slices.DeleteFunc(slices.Collect(store.List[*cluster.Node](snap)), func(n *cluster.Node) bool {
		return nodeName(n) != ref || !homes.IsUp(snap, n.ID)
	})
	if len(up) != 1 {
		return nil, err
	}
	return up[0], nil
}

func refusal(format string, args ...any) error {
	return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(format, args...))
}

// MoveVolume starts a planned move of a volume's [homes.Group], and returns the move's ID.
func (c *Control) MoveVolume(ctx context.Context, req cluster.VolumeRequest) (string, error) {
	return c.beginMove(ctx, req, cluster.SourceHome, func(_ *store.Tx, g *homes.Group, to *cluster.Node) error {
		if to.ID == g.Home() {
			return fmt.Errorf("it is on %s already", nodeName(to))
		}
		if err := g.CheckSource(); err != nil {
			return err
		}
		if err := g.CheckUnanchored(); err != nil && !cluster.IsAnchor(g.Volumes[0].Name) {
			return err
		}
		return g.CheckTarget(to)
	})
}

// RecoverVolume starts to make a node's copy the data of a lost volume, along with the node's copies of the volumes
// that share tasks with it. It returns the move's ID.
func (c *Control) RecoverVolume(ctx context.Context, req cluster.VolumeRequest) (string, error) {
	m, err := c.ActiveManager()
	if err != nil {
		return "", err
	}

	return c.beginMove(ctx, req, cluster.SourceCopy, func(_ *store.Tx, g *homes.Group, to *cluster.Node) error {
		r := g.PlanRecovery(to, m.Store.Now())
		switch {
		case r.Refusal != "":
			return errors.New(r.Refusal)
		case r.Mismatch != "" && !req.Force:
			return errors.New(r.Mismatch)
		}

		*g = *r.Group
		return nil
	})
}

// beginMove writes the first step of a requested move; the volume planner takes it from there. prepare refuses the
// move or narrows its group, whose first volume is the requested one.
func (c *Control) beginMove(
	ctx context.Context,
	req cluster.VolumeRequest,
	source cluster.MoveSource,
	prepare func(tx *store.Tx, g *homes.Group, to *cluster.Node) error,
) (string, error) {
	m, err := c.ActiveManager()
	if err != nil {
		return "", err
	}

	move := cluster.VolumeMove{ID: once.RecordID(ctx), Source: source, Requested: true}
	verb := "go to"
	if source == cluster.SourceBackup {
		move.Backup, verb = req.Backup, "be restored on"
	}

	return move.ID, m.Update(ctx, func(tx *store.Tx) error {
		v, err := findVolume(tx.Snapshot, req.Volume)
		if err != nil {
			return err
		}

		to, err := findNodeForData(tx.Snapshot, req.Node)
		if err != nil {
			return err
		}

		g := homes.Load(tx.Snapshot).GroupOf(v)
		err = g.CheckIdle()
		if err == nil {
			err = prepare(tx, g, to)
		}
		if err != nil {
			return refusal("volume %s cannot %s %s: %v", v.Name, verb, nodeName(to), err)
		}

		_, stack := v.Subject()
		isProtected := IsProtected(tx.Snapshot, stack) && !slices.Contains(req.Allow, shoalapi.AllowData)
		move.NeedsCheckpoints = isProtected && source == cluster.SourceHome
		move.To, move.Since = to.ID, m.Store.Now()
		for _, change := range g.Begin(move) {
			tx.Write(change)
		}
		return nil
	})
}

// CancelVolumeMove ends the move of a volume, along with its group. The data stays at home.
func (c *Control) CancelVolumeMove(ctx context.Context, req cluster.VolumeRequest) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		named, err := findVolume(tx.Snapshot, req.Volume)
		if err != nil {
			return err
		}
		if named.Moving == nil {
			return refusal("volume %s is not moving", named.Name)
		}

		for stored := range tx.VolumesByHome(named.Home) {
			if stored.Moving == nil || stored.Moving.ID != named.Moving.ID {
				continue
			}

			v := stored.Clone().(*cluster.Volume)
			v.LastMove, v.Moving = v.Moving, nil
			v.LastMove.Since, v.LastMove.Err = m.Store.Now(), "the move was canceled"
			v.DropStaleReports()
			tx.Write(store.PutBoth(v))
		}
		return nil
	})
}

// UpdateVolume changes the settings of a volume. A name alone covers all replicas of a service.
func (c *Control) UpdateVolume(ctx context.Context, req cluster.VolumeRequest) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		if leaveOutOfBackups(visible.To(ctx), tx, req) {
			return nil
		}

		found, err := findVolumes(visible.To(ctx), tx.Snapshot, req.Volume)
		if err != nil {
			return err
		}

		for _, stored := range found {
			if !slices.Equal(stored.Owners, found[0].Owners) {
				return ambiguousVolume(tx.Snapshot, req.Volume, found)
			}

			v := stored.Clone().(*cluster.Volume)
			if err := v.Settings.Apply(req.Settings); err != nil {
				return err
			}
			if value, isSet := req.Settings[cluster.LabelCheckpoint]; isSet {
				v.HasCheckpointsOff = cluster.DeletesCheckpoints(value)
			}
			if err := checkBackupChange(tx.Snapshot, stored.Settings.Backup, v.Settings.Backup); err != nil {
				return err
			}

			tx.Write(store.PutSpec(v))
		}
		return nil
	})
}

// leaveOutOfBackups applies `--backup none` to the volumes that Shoal cannot back up and no file can label: an external
// one with driver options, and the anchor of a host folder. It reports whether the request names only such volumes.
func leaveOutOfBackups(view visible.View, tx *store.Tx, req cluster.VolumeRequest) bool {
	if len(req.Settings) != 1 || !cluster.DeclinesBackups(req.Settings) {
		return false
	}

	var found []*cluster.Volume
	for v := range visible.List[*cluster.Volume](view, tx.Snapshot) {
		switch {
		case !isNamedBy(tx.Snapshot, v, req.Volume):
		case v.HomeReport().External, cluster.IsAnchor(v.Name):
			found = append(found, v)
		default:
			return false
		}
	}

	// The planner keeps that label while the mounts have none.
	for _, stored := range found {
		v := stored.Clone().(*cluster.Volume)
		v.Declared, v.Settings.Backup.Place, v.Settings.Backup.Schedule = map[string]string{}, "", ""
		maps.Copy(v.Declared, stored.Declared)
		maps.Copy(v.Declared, req.Settings)
		tx.Write(store.PutSpec(v))
	}
	return len(found) > 0
}

// AdoptVolume records a volume that was filled by hand. The request's slots go there, or else the first service to
// mount its name. The record is dropped again if the node reports that it has no such volume. Without slots, it begins
// a move instead if the volume replaces another, and returns its ID; see [homes.FindReplaced].
func (c *Control) AdoptVolume(ctx context.Context, req cluster.VolumeRequest) (string, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return "", err
	}

	var old *cluster.Volume
	if n, err := findNodeForData(snap, req.Node); err == nil && len(req.Slots) == 0 {
		old = homes.FindReplaced(snap, n, req.Volume)
	}
	if old == nil {
		return "", c.createVolume(ctx, req, nil)
	}

	req.Volume = old.ID
	return c.beginMove(ctx, req, cluster.SourceTarget, func(_ *store.Tx, g *homes.Group, to *cluster.Node) error {
		*g = *g.Only(func(v *cluster.Volume) bool { return v.ID == old.ID })
		return g.CheckVacancy(to)
	})
}

// createVolume records a volume without an owner. restore, if not nil, is the move that is to fill it.
func (c *Control) createVolume(ctx context.Context, req cluster.VolumeRequest, restore *cluster.VolumeMove) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}
	if valid, _ := regexp.MatchString(`^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,254}$`, req.Volume); !valid {
		return invalidArgument("invalid volume name %q: only letters, digits and _.- are allowed", req.Volume)
	}

	users, err := parseSlots(req.Slots, m.Store.Now())
	if err != nil {
		return err
	}

	id := once.RecordID(ctx)
	return m.Update(ctx, func(tx *store.Tx) error {
		n, err := findNodeForData(tx.Snapshot, req.Node)
		if err != nil {
			return err
		}
		if homes.Load(tx.Snapshot).Occupies(n.ID, req.Volume) {
			return errdefs.ErrAlreadyExists.WithMessage(
				fmt.Sprintf("the swarm knows volume %s on %s already", req.Volume, nodeName(n)))
		}

		if restore != nil {
			restore.To, restore.Since = n.ID, m.Store.Now()
		}

		v := &cluster.Volume{
			ID:     id,
			Name:   req.Volume,
			Home:   n.ID,
			Epoch:  1,
			Users:  users,
			UsedAt: m.Store.Now(),
			Moving: restore,
		}
		if old := homes.Predecessor(tx.Snapshot, n, v.Name); old != nil { // its copies and backups must go on
			v.Settings, v.Declared = old.Settings, old.Declared
			if restore == nil && len(users) == 0 {
				v.Users = inheritUsers(old)
			}
		}

		tx.Write(store.Create(v))
		return nil
	})
}

// parseSlots returns the users for slots of the form SERVICE.SLOT. They are dated now, so they leave other volumes.
func parseSlots(slots []string, now time.Time) (users []cluster.VolumeUser, _ error) {
	if len(slots) > maxAdoptedSlots {
		return nil, invalidArgument("%d slots are too many for one volume: give %d at most", len(slots),
			maxAdoptedSlots)
	}

	for _, slot := range slices.Compact(slices.Sorted(slices.Values(slots))) {
		parts := slotPattern.FindStringSubmatch(slot)
		if parts == nil {
			return nil, invalidArgument("invalid slot %q: give a service and a replica's number, such as db.1", slot)
		}

		number, _ := strconv.Atoi(parts[2]) // the pattern admits only numbers that fit
		users = append(users, cluster.VolumeUser{Service: parts[1], Slot: number, At: now})
	}

	return users, nil
}

// inheritUsers returns the volume's slots for its successor, so that no other replica takes that. They are dated just
// before their own, so they stay with the volume until it is forgotten.
func inheritUsers(v *cluster.Volume) []cluster.VolumeUser {
	users := slices.Clone(v.Users)
	for i := range users {
		users[i].At = users[i].At.Add(-time.Nanosecond)
	}
	return users
}

// ForgetVolume deletes a volume's record, so that tasks no longer wait for its data. The home keeps its files.
func (c *Control) ForgetVolume(ctx context.Context, req cluster.VolumeRequest) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		found, err := findVolumes(visible.To(ctx), tx.Snapshot, req.Volume)
		if err != nil {
			return err
		}
		if len(found) > 1 { // the one in use is hardly meant
			return ambiguousVolume(tx.Snapshot, req.Volume, found)
		}

		v := found[0]
		if v.Moving != nil {
			return refusal("volume %s is moving: wait, or run shoal volume move --cancel %s", v.Name, req.Volume)
		}

		for _, t := range homes.TasksWith(tx.Snapshot, v.Home, v.Name) {
			if homes.IsLive(t) && homes.Follows(tx.Snapshot, t) && !v.HomeReport().Missing {
				return refusal("volume %s is in use by %s: scale the service to 0 first", v.Name, t.Name())
			}
		}

		tx.Write(store.Delete(v))
		return nil
	})
}

// checkHoldsNoData refuses to remove a node that is the home of volumes, or has what is left of lost ones.
func checkHoldsNoData(snap *store.Snapshot, n *cluster.Node) error {
	var own, copies []string
	for v := range store.List[*cluster.Volume](snap) {
		switch {
		case !homes.HoldsData(v):
		case v.Home == n.ID:
			own = append(own, homes.Ref(snap, v))
		case homes.IsLost(snap, v) && slices.Contains(v.FallbackNodes(), n.ID):
			copies = append(copies, homes.Ref(snap, v))
		}
	}

	slices.Sort(own)
	slices.Sort(copies)
	switch {
	case len(copies) > 0:
		return refusal("node %s has a replica of %s, whose primary node is lost: "+
			"recover or forget it with shoal volume, or use --force", nodeName(n), strings.Join(copies, ", "))
	case len(own) > 0:
		return refusal("node %s has the data of %s: move, recover or forget it with shoal volume, or use --force",
			nodeName(n), strings.Join(own, ", "))
	}

	return nil
}
