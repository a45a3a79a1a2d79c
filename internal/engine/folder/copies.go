package folder

import (
	"context"
	"os"
	"path"
	"slices"

	"shoal.dev/shoal/internal/lib/filelist"
)

// Version 0.7.0 gave each task a writable copy of some ./ paths. The first deploy after the upgrade brings that copy
// into the folder twice: while the task runs, so that its plan sees the conflicts, and before the new task starts.

// takenCopy is a writable copy whose task may still write.
type takenCopy struct {
	filelist.Copy
	// Taken is the copy as it was brought in last, by path in the folder.
	Taken filelist.Base
}

// CopyView is a task's writable copy on this node.
type CopyView struct {
	// Image is the folder of the copy's image, and Dir that of the same with the task's writes. Both have it at Top.
	Image, Dir, Top string
	IsRunning       bool
}

// CopyOpener calls use with a copy, unless the node has no container with it.
type CopyOpener func(c filelist.Copy, use func(CopyView) error) error

// TakeCopies brings the writes of these copies into the folder, and those of the copies that an earlier call has named.
// With isLast it forgets each copy whose task has stopped.
func (f *Folder) TakeCopies(ctx context.Context, copies []filelist.Copy, open CopyOpener, isLast bool) error {
	r, err := f.readRecord(ctx, func(s summary) bool { return len(copies) == 0 && !s.HasCopies })
	if err != nil || len(copies)+len(r.Copies) == 0 {
		return err
	}

	for _, c := range copies {
		if !slices.ContainsFunc(r.Copies, func(known takenCopy) bool { return known.Copy == c }) {
			r.Copies = append(r.Copies, takenCopy{Copy: c})
		}
	}

	var remaining []takenCopy
	for i := range r.Copies {
		c := &r.Copies[i]
		err := open(c.Copy, func(view CopyView) error {
			err := f.takeCopy(ctx, r, c, view)
			if view.IsRunning || !isLast {
				remaining = append(remaining, *c)
			}
			return err
		})
		if err != nil {
			return err
		}
	}

	r.Copies = remaining
	return f.writeRecord(r)
}

func (f *Folder) takeCopy(ctx context.Context, r *record, c *takenCopy, view CopyView) error {
	if err := f.checkPath(c.Subpath); err != nil {
		return err
	}
	if c.Taken == nil {
		if err := f.takeImage(ctx, r, c, view); err != nil {
			return err
		}
	}

	root, err := os.OpenRoot(view.Dir)
	if err != nil {
		return err
	}
	defer root.Close()

	var now filelist.Delivery
	now.Entries, err = listTree(ctx, root, view.Top, true)
	if err != nil {
		return err
	}

	steps, err := f.plan(ctx, r, now.Compare(c.Taken, c.Subpath), false)
	if err != nil {
		return err
	}

	// These are a container's writes, so the base stays. Where two tasks have written one file, the first is set aside.
	w := f.newWriter(origin{root, view.Top, c.Subpath}, filelist.Owner{})
	for _, s := range steps {
		s.Action, s.Present.Companions = filelist.Write, nil
		if s.Present.Content == s.To.Content || s.From.Content == s.To.Content {
			s.Action = filelist.Note
		}

		w.setsAllAside = s.Present.Content != s.From.Content
		if err := w.step(ctx, s); err != nil {
			return err
		}
		c.Taken[s.To.Path] = filelist.Known{Entry: s.To}
	}
	return nil
}

// takeImage begins a copy with the files of its image, which become the base unless the folder has one for them.
func (f *Folder) takeImage(ctx context.Context, r *record, c *takenCopy, view CopyView) error {
	root, err := os.OpenRoot(view.Image)
	if err != nil {
		return err
	}
	defer root.Close()

	from := origin{root, view.Top, c.Subpath}
	if len(r.Versions[c.Subpath]) == 0 {
		if _, err := f.apply(ctx, r, Source{Version: c.Image, Subpath: c.Subpath}, Options{}, from); err != nil {
			return err
		}
	}

	d, _, err := readDelivery(ctx, from)
	c.Taken = filelist.Base{}
	for _, e := range d.Entries {
		c.Taken[path.Join(c.Subpath, e.Path)] = filelist.Known{Entry: e}
	}
	return err
}
