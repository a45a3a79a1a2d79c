package takeover

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/carry"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/text"
)

// shownNames limits the names in a sentence.
const shownNames = 5

var errNothingToUndo = errors.New("nothing to undo")

// group is members that move together. Its exported fields are stored by a [journal].
type group struct {
	// Members is sorted by [member.key].
	Members []*member
	Volumes []carry.Volume `json:",omitempty"`

	// progress is zero until the group is stored.
	progress progress
	// reasons says what has joined its units.
	reasons []string
	// changed names the members that Docker runs otherwise than when the group was stored.
	changed []string
}

func (m *member) key() string { return m.Kind + "/" + m.Name + "/" + m.Node }

// isStored reports whether a move of the group has come as far as a stop.
func (g *group) isStored() bool { return g.progress.To != "" }

// units returns the members' units, sorted by name.
func (g *group) units() []unit {
	var units []unit
	for _, m := range g.Members {
		units = append(units, m.Unit)
	}

	slices.SortFunc(units, func(a, b unit) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind))
	})

	return slices.Compact(units)
}

// String names the group by its units.
func (g *group) String() string {
	var names []string
	for _, u := range g.units() {
		names = append(names, u.Name)
	}

	return listSome(names)
}

// arguments returns what names the group on a command line.
func (g *group) arguments() string {
	u := g.units()[0]
	if u.Kind == unitProject || u.Kind == unitContainer {
		return fmt.Sprintf("--%s %s", u.Kind, u.Name)
	}

	return u.Name
}

// listSome returns "a, b and c", or the first of many names and a count of the others.
func listSome(names []string) string {
	if len(names) <= shownNames {
		return text.List(names)
	}

	return text.ListSome(names, shownNames)
}

// fingerprint differs after any change that outdates the group's plan.
func (g *group) fingerprint() string {
	sum := sha256.New()
	fmt.Fprintln(sum, g.progress)
	for _, m := range g.Members {
		fmt.Fprintln(sum, m.key(), m.fingerprint)
	}

	return fmt.Sprintf("%x", sum.Sum(nil))
}

// has reports whether the user means one of the group's units or containers by a name.
func (g *group) has(named unit) bool {
	return slices.ContainsFunc(g.Members, func(m *member) bool {
		return m.Unit == named || named.Kind == unitStack && m.Unit == unit{unitService, named.Name} ||
			named == unit{unitContainer, m.Name} && m.Kind != kindService
	})
}

// isInUse reports whether the group is more than plain containers that are stopped.
func (g *group) isInUse() bool {
	return slices.ContainsFunc(g.Members, func(m *member) bool { return m.Running > 0 || m.Kind == kindService })
}

// findGroups returns the stored groups, and those that Docker's other members form.
func (t *takeover) findGroups(ctx context.Context) ([]*group, error) {
	stored, err := t.journal.list(ctx)
	if err != nil || t.request.Undo {
		return stored, err
	}

	var members []*member
	for _, name := range slices.Sorted(maps.Keys(t.kinds)) {
		found, err := t.kinds[name].survey(ctx)
		if err != nil {
			return nil, fmt.Errorf("reading Docker's %s: %w", text.Plural(2, name), err)
		}

		members = append(members, found...)
	}

	for _, g := range stored {
		members = slices.DeleteFunc(members, g.recognize)
	}

	t.machines.checkBinds(members)
	return append(stored, formGroups(members, t.request.Apart)...), nil
}

// recognize reports whether a member that Docker has is one of a stored group's, and notes if it has changed.
func (g *group) recognize(found *member) bool {
	i := slices.IndexFunc(g.Members, func(m *member) bool { return m.key() == found.key() })
	if i < 0 {
		return false
	}

	m := g.Members[i]
	hasOtherData := slices.ContainsFunc(found.uses, func(u carry.Use) bool {
		isCopied := func(v carry.Volume) bool { return v.Name == u.Mount.Source && v.Node == u.Node }
		return u.Node != "" && !u.IsAnonymous && !slices.ContainsFunc(g.Volumes, isCopied)
	})
	if found.Running > 0 && (hasOtherData || found.Image.Name != m.Image.Name) {
		g.changed = append(g.changed, m.Name)
	}

	return true
}

func (g *group) usesNetwork(name string) bool {
	return slices.ContainsFunc(g.Members, func(m *member) bool {
		return slices.ContainsFunc(m.links, func(l link) bool { return l.kind == linkNetwork && l.name == name })
	})
}

// chooseGroups returns those of the groups that the request means. Without a name, that leaves out plain containers of
// which none runs.
func chooseGroups(groups []*group, r *request) ([]*group, error) {
	for _, u := range r.Units {
		if slices.ContainsFunc(groups, func(g *group) bool { return g.has(u) }) {
			continue
		}

		what := string(u.Kind)
		if u.Kind == unitStack {
			what = "stack, and no service outside of one,"
		}
		if r.Undo {
			return nil, fmt.Errorf("%w: %s has not been taken over, or is back in Docker", errNothingToUndo, u.Name)
		}

		return nil, fmt.Errorf("nothing to take over: Docker has no %s named %s", what, u.Name)
	}

	chosen := slices.DeleteFunc(slices.Clone(groups), func(g *group) bool {
		if len(r.Units) > 0 {
			return !slices.ContainsFunc(r.Units, g.has)
		}

		return !g.isStored() && !g.isInUse()
	})

	switch {
	case len(chosen) > 0:
		return chosen, nil
	case r.Undo:
		return nil, fmt.Errorf("%w: nothing has been taken over, or all is back in Docker", errNothingToUndo)
	}

	return nil, errors.New("nothing to take over: Docker runs nothing")
}

// isAt reports whether nothing is left to do for the group's move to a side.
func (g *group) isAt(side fleet.Side) bool {
	return side == fleet.Shoal && g.progress == progress{To: side, Step: stepDone}
}

// formGroups joins members by their units and links, except by the networks that are to be kept apart.
func formGroups(members []*member, apart []string) []*group {
	slices.SortFunc(members, func(a, b *member) int { return cmp.Compare(a.key(), b.key()) })
	groupOf := map[unit]*group{}
	for _, m := range members {
		g := cmp.Or(groupOf[m.Unit], &group{})
		g.Members = append(g.Members, m)
		groupOf[m.Unit] = g
	}

	for i, a := range members {
		for _, b := range members[:i] {
			into, from := groupOf[b.Unit], groupOf[a.Unit]
			if into == from {
				continue
			}

			shared, ok := findShared(a.links, b.links, apart)
			if !ok {
				continue
			}

			into.Members = append(into.Members, from.Members...)
			into.reasons = slices.Concat(into.reasons, from.reasons, []string{shared.String()})
			for _, m := range from.Members {
				groupOf[m.Unit] = into
			}
		}
	}

	var groups []*group
	for _, m := range members {
		if g := groupOf[m.Unit]; !slices.Contains(groups, g) {
			slices.SortFunc(g.Members, func(a, b *member) int { return cmp.Compare(a.key(), b.key()) })
			slices.Sort(g.reasons)
			g.reasons = slices.Compact(g.reasons)
			groups = append(groups, g)
		}
	}

	return groups
}

func findShared(ours, theirs []link, apart []string) (link, bool) {
	for _, l := range ours {
		if slices.ContainsFunc(theirs, l.meets) && (l.kind != linkNetwork || !slices.Contains(apart, l.name)) {
			return l, true
		}
	}

	return link{}, false
}

func (l link) String() string { return fmt.Sprintf("the %s %s", l.kind, l.name) }

// meets reports whether two links join their members. Who only reads a folder above another's, as a backup does, can
// do that from either side.
func (l link) meets(other link) bool {
	switch {
	case l.kind != other.kind, l.node != other.node && l.node != "" && other.node != "":
		return false
	case l.kind != linkBind:
		return l.name == other.name
	case isSystemPath(l.name), isSystemPath(other.name):
		return false
	case l.name == other.name:
		return !l.isReadOnly || !other.isReadOnly
	}

	return !l.isReadOnly && !other.isReadOnly && (isBelow(l.name, other.name) || isBelow(other.name, l.name))
}

func isBelow(path, dir string) bool { return strings.HasPrefix(path, dir+"/") }

// isSystemPath reports whether a clean path is one that every machine has, and that holds nobody's data.
func isSystemPath(path string) bool {
	return slices.Contains([]string{
		"/", "/dev", "/proc", "/sys", "/run", "/var/run", "/run/docker.sock", "/var/run/docker.sock", "/etc/localtime",
		"/etc/timezone",
	}, path) || isBelow(path, "/proc") || isBelow(path, "/sys")
}
