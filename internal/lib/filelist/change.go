package filelist

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// DeliveryName is the file at the top of an image that holds its [Delivery]. Images of version 0.7.0 have none.
const DeliveryName = ".shoal-delivery"

// Delivery is one version of a mounted path. Its paths are relative to that path.
type Delivery struct {
	// Entries has a folder before its content.
	Entries []Entry
	// Kept names what the delivery leaves alone, with all below it.
	Kept []string `cbor:",omitempty"`
	// Ignored names the part of Kept that `shoal files ignore` protects, from rollbacks too.
	Ignored []string `cbor:",omitempty"`
	// Pulled has what the deploying clone has pulled or pushed. No delivery writes that, not even after a restore.
	Pulled map[string]Content `cbor:",omitempty"`
	// Equal has the other files in the folder of a push, which the client has as they are on the node.
	Equal []Entry `cbor:",omitempty"`
	// HasPredecessor means that the folder for which it was made has had a delivery before.
	HasPredecessor bool `cbor:",omitempty"`
	// Owner owns the files on the client. A new folder goes to that user unless the container has one.
	Owner Owner
}

// Check returns an error if a path leads out of the delivery.
func (d *Delivery) Check() error {
	for _, e := range d.Entries {
		if !IsValidPath(e.Path) {
			return fmt.Errorf("invalid path %q in a list of files", e.Path)
		}
	}
	return nil
}

// Base is what a node has got last, by path in its folder.
type Base map[string]Known

// Known is the last delivered version of a path. Its Path is empty.
type Known struct {
	Entry
	// Replaced has the latest versions that a container has written over. A push counts as a container's write.
	Replaced []Content `cbor:"20,keyasint,omitempty"`
	// Written is the last version that a container has written, and Since has the latest that were delivered after it.
	// No rollback goes further back.
	Written *Entry    `cbor:"21,keyasint,omitempty"`
	Since   []Content `cbor:"22,keyasint,omitempty"`
	// Pushed has the version of the last push, if there was one.
	Pushed []Content `cbor:"23,keyasint,omitempty"`
}

// IsWritten reports whether the node's content is a container's work. It stays that until a push, also if the project
// has got a copy of it.
func (k Known) IsWritten(present Content) bool {
	isCopied := k.Written != nil && k.Written.Content == present && present != Absent
	return (present != k.Content || isCopied) && !slices.Contains(k.Pushed, present)
}

// Present is what the node has at a path.
type Present struct {
	Entry
	// IsOpen means that a process has the file open for writing.
	IsOpen bool `cbor:"20,keyasint,omitempty"`
	// Companions has the paths of what containers have made, and what would not fit another version of this path: for
	// NAME the files NAME-…, or the reverse, and for a folder its content.
	Companions []string `cbor:"21,keyasint,omitempty"`
	// Obstacle is a path above this one that is no folder.
	Obstacle string `cbor:"22,keyasint,omitempty"`
}

// Change is a path in which a delivery differs from the base. Its paths are those in the node's folder.
type Change struct {
	From Known
	To   Entry
	// IsPulled means that To is as a pull or a push has left it.
	IsPulled bool
}

// Compare returns the changes of a delivery whose top is at subpath in the folder. Deletions come first, each folder
// after its content.
func (d *Delivery) Compare(base Base, subpath string) []Change {
	kept, listed := NewSet(d.Kept...), make(map[string]bool, len(d.Entries))
	newChange := func(relative string, to Entry) Change {
		pulled, ok := d.Pulled[relative]
		return Change{base[to.Path], to, ok && pulled == to.Content}
	}

	var updates []Change
	for _, e := range d.Entries {
		relative := e.Path
		e.Path = path.Join(subpath, relative)
		listed[e.Path] = true

		c := newChange(relative, e)
		if (c.From.Content != e.Content || !c.From.HasSameAccess(e)) && !kept.Covers(relative) {
			updates = append(updates, c)
		}
	}

	var deletions []Change
	for name := range maps.Keys(base) {
		if listed[name] || base[name].Content == Absent {
			continue
		}
		if relative, isWithin := Below(subpath, name); isWithin && !kept.Covers(relative) {
			deletions = append(deletions, newChange(relative, Entry{Path: name}))
		}
	}

	slices.SortFunc(deletions, func(a, b Change) int { return strings.Compare(b.To.Path, a.To.Path) })
	return append(deletions, updates...)
}

// Action is what becomes of a [Change].
type Action int

// The values of [Action].
const (
	// Note leaves the node's content as it is, and counts the change as delivered.
	Note Action = iota
	// Write gives the node the delivery's version.
	Write
	// Conflict means that this would undo a container's work.
	Conflict
)

// GoneHere is the reason of the conflict in which no container has a part.
const GoneHere = "is gone here, and Git has no copy"

// Judge returns what a deploy does about the change. A conflict has a reason, which is worded to follow the path.
// Containers' files are named relative to that path's folder.
func (c Change) Judge(p Present) (_ Action, reason string) {
	from, to := c.From.Content, c.To.Content
	switch {
	case from == to, p.Content == to:
		return Note, ""
	case c.IsPulled: // it is no change of the user's, whatever the node has by now
		return Note, ""
	case from == Folder && to == Absent: // it stays while it has files
		return Write, ""
	case from == Absent && p.Content == Folder && len(p.Companions) == 0: // as a mount of a missing file has made it
	case !c.From.IsWritten(p.Content):
	case p.Content == Absent:
		return Conflict, "was deleted by a container"
	case from == Absent:
		return Conflict, "was made by a container"
	default:
		return Conflict, "was changed by a container"
	}

	switch {
	case slices.Contains(c.From.Replaced, to) && !slices.Contains(c.From.Since, to):
		return Conflict, "is older here than what a container has made of it"
	case p.IsOpen:
		return Conflict, "is open for writing in a container"
	case len(p.Companions) > 0:
		return Conflict, "belongs with " + path.Base(p.Companions[0]) + ", which a container has written"
	case to == Absent && !c.From.IsTracked:
		return Conflict, GoneHere
	}
	return Write, ""
}

// judgeRollback is [Change.Judge] for a delivery that the node has had before. It takes back files that Git does not
// track too. In place of a version that is older than a container's, it brings back the container's.
func (s *Step) judgeRollback() {
	from, to, present, written := s.From.Content, s.To.Content, s.Present.Content, s.From.Written
	if len(s.From.Replaced) > 0 && from != to && present != to && !slices.Contains(s.From.Since, to) {
		if written == nil || !written.Content.IsFile() || !from.IsFile() || written.Content == from || present != from {
			s.Action, s.Reason = Conflict, "was changed by a container"
			return
		}

		name := s.To.Path
		s.To = s.From.Entry
		s.To.Path, s.To.Content, s.To.Size = name, written.Content, written.Size
	}

	judged := Change{From: Known{Entry: s.From.Entry}, To: s.To}
	judged.From.IsTracked = true
	s.Action, s.Reason = judged.Judge(s.Present)
}

// Step is a [Change] with its outcome.
type Step struct {
	Change
	Present Present
	Action  Action
	Reason  string
}

// ChangesAccess reports whether the step passes on a chmod or a chown in the project, and nothing else.
func (s Step) ChangesAccess() bool {
	isThere := s.Present.Content != Absent && s.From.Content == s.To.Content
	return s.Action == Note && isThere && !s.From.HasSameAccess(s.To)
}

// Plan judges the changes of one delivery. present has an element for each.
func Plan(changes []Change, present []Present, isRollback bool) []Step {
	steps, isWritten := make([]Step, len(changes)), map[string]bool{}
	for i, c := range changes {
		s := Step{Change: c, Present: present[i]}
		if isRollback {
			s.judgeRollback()
		} else {
			s.Action, s.Reason = c.Judge(s.Present)
		}

		// A folder comes before its content, so the delivery may have replaced the obstacle by then.
		if above := s.Present.Obstacle; s.Action == Write && c.To.Content != Absent && above != "" && !isWritten[above] {
			s.Action, s.Reason = Conflict, "needs the folder "+path.Base(above)+", which a container has replaced"
		}
		steps[i], isWritten[c.To.Path] = s, s.Action == Write
	}
	return steps
}

// appendLatest returns versions with one more, and without the oldest if they are many.
func appendLatest(versions []Content, latest Content) []Content {
	const maxVersions = 8
	if slices.Contains(versions, latest) {
		return versions
	}
	return slices.Concat(versions[max(0, len(versions)-maxVersions+1):], []Content{latest})
}

// Outcome returns the base of a step's path once the step is done.
func (s Step) Outcome() Known {
	next := s.From
	next.Entry = s.To
	next.Path, next.Time = "", 0

	// Content does not tell whose a file is: the user may have copied the container's version into the project.
	switch {
	case s.IsPulled && s.To.Content != s.From.Content && s.To.Content != Folder:
		next.Replaced, next.Since = appendLatest(next.Replaced, s.From.Content), nil
		next.Written = &Entry{Content: s.To.Content, Size: s.To.Size}
	case s.Present.Content != s.From.Content && s.Present.Content != Folder:
		next.Replaced, next.Since = appendLatest(next.Replaced, s.From.Content), nil
		next.Written = &Entry{Content: s.Present.Content, Size: s.Present.Size}
	case len(next.Replaced) > 0:
		next.Since = appendLatest(next.Since, s.From.Content)
	}
	return next
}
