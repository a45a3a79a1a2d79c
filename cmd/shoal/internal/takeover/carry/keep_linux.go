package carry

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/volume"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// keptCopy names the copy of a volume whose last change was at a time. It is whole unless it is empty.
type keptCopy struct {
	Name    string
	Changed time.Time
}

func (h *host) keep(ctx context.Context, o volumeOrder) (kept Kept, err error) {
	_, err = h.withTwins(func(t *twins, ctx context.Context, o volumeOrder) (err error) {
		kept.Name, err = t.keep(ctx, o.To)
		if errors.Is(err, errNoRoom) || errors.Is(err, unix.ENOSPC) {
			kept = Kept{LacksRoom: true}
			return t.removeDraft(ctx, o.To)
		}

		return err
	})(ctx, o)

	return kept, err
}

// keep returns the name of a copy of a side's volume, or "" if that has no whole files. The other side still runs, so
// volumes that are equal now may not be at the last pass.
func (t *twins) keep(ctx context.Context, side fleet.Side) (string, error) {
	if err := t.complete(ctx, side); err != nil {
		return "", err
	}

	v, err := t.find(ctx, side, t.name)
	if err != nil || isVacant(v) || !isLocal(v) || t.note.Writing == side {
		return "", err
	}

	other, err := t.find(ctx, side.Other(), t.name)
	if err != nil {
		return "", err
	}

	old, next := describeVolume(ctx, v), describeVolume(ctx, other)
	if old.Err != "" || next.Err != "" {
		return "", errors.New(cmp.Or(old.Err, next.Err))
	}

	if earlier := t.note.Kept[side]; earlier.Changed.Equal(old.Changed) {
		if found, err := t.find(ctx, side, earlier.Name); err != nil || !isVacant(found) {
			return earlier.Name, err
		}
	}

	if err := t.removeDraft(ctx, side); err != nil { // one that a kill has left takes room
		return "", err
	}
	if max(old.Size, next.Size) > roomAt(filepath.Dir(v.Mountpoint)) { // the copy, and the volume's growth
		return "", errNoRoom
	}

	return t.copyAside(ctx, side, v, old.Changed)
}

// copyAside fills a draft from a side's own volume, and renames it to NAME.before.
func (t *twins) copyAside(ctx context.Context, side fleet.Side, v *volume.Volume, changed time.Time) (string, error) {
	draft, err := t.createDraft(ctx, v, side)
	if err != nil {
		return "", err
	}

	r := &receiver{to: side, isDraft: true}
	if err := r.open(filepath.Join(t.dir, "aside"), draft.Mountpoint, true); err != nil {
		return "", err
	}
	defer r.tree.Close()

	source := treecopy.Source{Dir: v.Mountpoint, IndexDir: filepath.Join(t.dir, "aside-indexes"), Still: true}
	if _, err := r.pullWhenFree(ctx, source); err != nil {
		return "", err
	}

	dest, err := t.createVacant(ctx, side, keptSuffix, v.Options)
	if err != nil {
		return "", err
	}

	if t.note.Kept == nil {
		t.note.Kept = map[fleet.Side]keptCopy{}
	}

	t.note.Kept[side] = keptCopy{dest.Name, changed}
	if err := t.saveNote(); err != nil {
		return "", err
	}
	if err := durable.Rename(draft.Mountpoint, dest.Mountpoint); err != nil {
		return "", err
	}

	return dest.Name, t.removeDraft(ctx, side)
}
