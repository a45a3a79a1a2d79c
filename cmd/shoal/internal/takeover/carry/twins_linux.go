package carry

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/durable"
)

const (
	// workDirName lies among Shoal's volumes, and is no valid name of one.
	workDirName  = "_takeover"
	noteFileName = "note.json"
	noteFormat   = durable.Format(1)

	// maxStemLength leaves room for an ending in a volume's name.
	maxStemLength = 240
	// maxOldVolumes limits the old data of one volume.
	maxOldVolumes = 100
)

var volumeName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]{1,254}$`)
})

// twins is the two volumes that Docker and Shoal have, or will have, under one name on this node.
type twins struct {
	host *host
	name string
	dir  string // for the note, the journal and the indexes

	mu   sync.Mutex
	note note
	// receiver has taken this process's passes, and is nil before the first.
	receiver *receiver
	// neededRoom is what the disk must have before a pass that has filled it is tried again, in bytes.
	neededRoom int64
}

// note is what has to outlast a kill. Its zero value means that the takeover has written to neither volume.
type note struct {
	// Writing is the side whose volume may be neither its old self nor like the other.
	Writing fleet.Side `json:",omitempty"`
	// CarriedAt holds for each side the time up to which its changes are the takeover's, or known to the other side.
	CarriedAt map[fleet.Side]time.Time `json:",omitempty"`
	// Kept holds each side's latest copy.
	Kept map[fleet.Side]keptCopy `json:",omitempty"`
}

func (n note) isZero() bool { return n.Writing == "" && len(n.CarriedAt) == 0 }

// hasOwnChanges reports whether a side's volume, which changed last at that time, has something that only it has.
func (n note) hasOwnChanges(side fleet.Side, changed time.Time) bool {
	return n.Writing != side && changed.After(n.CarriedAt[side])
}

func (h *host) findTwins(shoalRoot, name string) (*twins, error) {
	if !volumeName().MatchString(name) {
		return nil, fmt.Errorf("%q is not a valid name of a local volume", name)
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	if h.twins[name] == nil {
		dir := filepath.Join(volumesDir(fleet.Shoal, shoalRoot), workDirName, name)
		h.twins[name] = &twins{host: h, name: name, dir: dir}
	}

	return h.twins[name], nil
}

func (t *twins) sibling(suffix string) string {
	return t.name[:min(len(t.name), maxStemLength)] + suffix
}

func (t *twins) readNote() error {
	t.note = note{}
	err := noteFormat.Read(filepath.Join(t.dir, noteFileName), &t.note)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	return err
}

func (t *twins) saveNote() error {
	if err := durable.MkdirAll(t.dir, 0o700); err != nil {
		return err
	}

	return noteFormat.Write(filepath.Join(t.dir, noteFileName), t.note)
}

func (t *twins) beginWriting(side fleet.Side) error {
	t.note.Writing = side
	return t.saveNote()
}

// endWriting notes that the volumes are whole, and that those of these sides have nothing of their own.
func (t *twins) endWriting(sides ...fleet.Side) error {
	if t.note.CarriedAt == nil {
		t.note.CarriedAt = map[fleet.Side]time.Time{}
	}

	t.note.Writing = ""
	for _, side := range sides {
		t.note.CarriedAt[side] = time.Now()
	}

	return t.saveNote()
}

func (t *twins) pass(ctx context.Context, o volumeOrder) error {
	if o.IsExternal || o.Move {
		return nil
	}

	_, err := t.pull(ctx, o.To, false)
	return err
}

func (t *twins) finish(ctx context.Context, o volumeOrder) error {
	if o.IsExternal {
		return t.define(ctx, o.To)
	}

	for _, side := range []fleet.Side{fleet.Docker, fleet.Shoal} {
		if err := t.checkUnused(ctx, side, false); err != nil {
			return err
		}
	}

	if o.Move {
		return t.move(ctx, o.To)
	}

	r, err := t.pull(ctx, o.To, true)
	if err != nil {
		return err
	}
	defer t.dropReceiver()

	if r.isDraft {
		err = t.install(ctx, r)
	} else {
		err = t.apply(ctx, r)
	}
	if err != nil {
		return err
	}

	return t.endWriting(fleet.Docker, fleet.Shoal)
}

func (t *twins) cancel(ctx context.Context, o volumeOrder) error {
	t.dropReceiver()
	back := o.To.Other()
	switch {
	case o.IsExternal:
		return t.define(ctx, back)
	case o.Move && t.note.isZero():
		return nil
	case o.Move:
		return t.move(ctx, back)
	}

	// Nothing is about to use that side's volume, and whatever does completes it first.
	_ = t.complete(ctx, o.To)
	if back == fleet.Shoal && t.note.Writing != back { // its data may have moved on since
		return nil
	}

	_, err := t.findWhole(ctx, back)
	return err
}

// release takes Shoal's files away from under the volume's name, so that no deploy starts with them.
func (t *twins) release(ctx context.Context, o volumeOrder) error {
	t.dropReceiver()
	if o.IsExternal || t.note.isZero() { // a draft stays for the next run
		return nil
	}

	err := setup.Poll(ctx, settleTimeout, func(ctx context.Context) error {
		return t.checkUnused(ctx, fleet.Shoal, true)
	})
	if err != nil {
		return err
	}

	ours, err := t.find(ctx, fleet.Shoal, t.name)
	if err == nil && !isVacant(ours) {
		err = t.keepAsOld(ctx, ours)
	}
	if err == nil && ours != nil {
		_, err = t.host.shoal.VolumeRemove(ctx, t.name, client.VolumeRemoveOptions{})
	}
	if err == nil {
		err = t.removeDraft(ctx, fleet.Docker)
	}
	if err != nil {
		return err
	}

	return os.RemoveAll(t.dir)
}

// keepAsOld renames the files of Shoal's volume into NAME.old.
func (t *twins) keepAsOld(ctx context.Context, ours *volume.Volume) error {
	old, err := t.createVacant(ctx, fleet.Shoal, oldSuffix, ours.Options)
	if err != nil {
		return err
	}

	return durable.Rename(ours.Mountpoint, old.Mountpoint)
}

// createVacant returns the first of a side's volumes NAME.SUFFIX, NAME.SUFFIX2 and so on that has no files.
func (t *twins) createVacant(
	ctx context.Context, side fleet.Side, suffix string, options map[string]string,
) (*volume.Volume, error) {
	for n := 1; n <= maxOldVolumes; n++ {
		name := t.sibling(suffix)
		if n > 1 {
			name += strconv.Itoa(n)
		}

		v, err := t.create(ctx, side, name, t.ownLabels(), options)
		if err != nil || t.isOwn(v) && isVacant(v) {
			return v, err
		}
	}

	return nil, fmt.Errorf("there are %d volumes with its old data in %s: remove some", maxOldVolumes, side)
}

// ownLabels returns the labels of a draft and of old data.
func (t *twins) ownLabels() map[string]string {
	return map[string]string{cluster.LabelTakeover: t.name}
}

func (t *twins) isOwn(v *volume.Volume) bool { return v.Labels[cluster.LabelTakeover] == t.name }

// create returns a side's volume, which it creates unless it exists.
func (t *twins) create(
	ctx context.Context, side fleet.Side, name string, labels, options map[string]string,
) (*volume.Volume, error) {
	if v, err := t.find(ctx, side, name); v != nil || err != nil {
		return v, err
	}

	created, err := t.host.api(side).VolumeCreate(ctx, client.VolumeCreateOptions{
		Name:       name,
		Driver:     localDriver,
		Labels:     labels,
		DriverOpts: options,
	})
	return &created.Volume, err
}

// define gives a side a volume with the other one's labels and options. If neither has it, a mount's options apply.
func (t *twins) define(ctx context.Context, side fleet.Side) error {
	model, err := t.find(ctx, side.Other(), t.name)
	if model != nil {
		_, err = t.create(ctx, side, t.name, model.Labels, model.Options)
	}

	return err
}

// checkUnused returns an error if a running container of a side has the volume or, with all, any container.
func (t *twins) checkUnused(ctx context.Context, side fleet.Side, all bool) error {
	options := client.ContainerListOptions{All: all, Filters: client.Filters{}.Add("volume", t.name)}
	list, err := t.host.api(side).ContainerList(ctx, options)
	if err != nil || len(list.Items) == 0 {
		return err
	}

	name, wayOut := list.Items[0].ID, "stop it"
	if names := list.Items[0].Names; len(names) > 0 {
		name = strings.TrimPrefix(names[0], "/")
	}
	if all {
		wayOut = "remove it"
	}

	return fmt.Errorf("%s's container %s uses it: %s", side, name, wayOut)
}

// move renames the volume's directory to a side, unless it is there already.
func (t *twins) move(ctx context.Context, to fleet.Side) error {
	from, fromErr := t.find(ctx, to.Other(), t.name)
	dest, destErr := t.find(ctx, to, t.name)
	if err := errors.Join(fromErr, destErr); err != nil {
		return err
	}

	hasDir := func(v *volume.Volume) bool { return v != nil && isLocal(v) && !isMissing(v.Mountpoint) }
	switch {
	case !t.note.isZero() && hasDir(dest) && (!hasDir(from) || isVacant(from) && !isVacant(dest)):
		return t.endWriting(fleet.Docker, fleet.Shoal)
	case !hasDir(from):
		return fmt.Errorf("%s has lost it", to.Other())
	case !isVacant(dest):
		return errors.New("both Docker and Shoal have files in it: remove the volume that you do not need")
	}

	if err := t.beginWriting(to); err != nil {
		return err
	}

	dest, err := t.create(ctx, to, t.name, from.Labels, from.Options)
	if err != nil {
		return err
	}
	if err := durable.SyncTree(from.Mountpoint); err != nil {
		return err
	}
	if err := durable.Rename(from.Mountpoint, dest.Mountpoint); err != nil {
		return err
	}
	if err := t.removeDraft(ctx, to); err != nil {
		return err
	}

	return t.endWriting(fleet.Docker, fleet.Shoal)
}
