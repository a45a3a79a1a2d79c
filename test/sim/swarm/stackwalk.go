package swarm

import (
	_ "embed" // for the walk's table
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

//go:embed stackwalk.txt
var walkText string

// walkEntry is a named piece of a history. A feature with a leading "-" is one that the application must not have.
type walkEntry struct {
	name string
	stackHistory
	// preparation has the steps that a command needs beforehand. They precede the state, which may not outlast them.
	preparation []string
}

// walkTable has the entries of stackwalk.txt, by their kind.
type walkTable map[string][]walkEntry

// The kinds of entry.
const (
	kindShape   = "shape"
	kindState   = "state"
	kindCommand = "command"
	kindWayBack = "way back"
	kindExtra   = "extra"
)

func readWalkTable() walkTable {
	table := walkTable{}
	for _, section := range strings.Split(walkText, "\n== ")[1:] {
		heading, body, _ := strings.Cut(section, "\n")
		kind, name, _ := strings.Cut(heading, ": ")
		entry := walkEntry{name: name, stackHistory: parseHistory(body)}
		for len(entry.steps) > 0 && strings.HasPrefix(entry.steps[0], "first ") {
			entry.preparation = append(entry.preparation, strings.TrimPrefix(entry.steps[0], "first "))
			entry.steps = entry.steps[1:]
		}
		table[kind] = append(table[kind], entry)
	}
	return table
}

// ListWalkedCommands returns the arguments of each command of the client that the walk runs.
func ListWalkedCommands() (commands [][]string) {
	for _, entry := range slices.Concat(slices.Collect(maps.Values(readWalkTable()))...) {
		for _, line := range slices.Concat(entry.preparation, entry.steps) {
			if _, args, isCommand := strings.Cut(" "+line, " shoal "); isCommand {
				commands = append(commands, strings.Fields(args))
			}
		}
	}
	return commands
}

// combine returns the features of the entries, unless they contradict each other.
func combine(entries ...walkEntry) (features []string, ok bool) {
	for _, entry := range entries {
		features = append(features, entry.features...)
	}

	isExclusion := func(name string) bool { return strings.HasPrefix(name, "-") }
	isExcluded := func(name string) bool { return slices.Contains(features, "-"+name) }
	if slices.ContainsFunc(features, isExcluded) {
		return nil, false
	}

	features = slices.DeleteFunc(features, isExclusion)
	_, err := parseApplication(features)
	return slices.Compact(slices.Sorted(slices.Values(features))), err == nil
}

// allowFailure returns the steps with the mark "?" on each that could fail.
func allowFailure(steps []string) (marked []string) {
	for _, line := range steps {
		line = strings.TrimLeft(line, "!? ")
		if strings.Contains(line, "shoal ") || strings.HasPrefix(line, "await ") || line == "back up" {
			line = "? " + line
		}
		marked = append(marked, line)
	}
	return marked
}

// newWalkHistory returns the history that deploys two releases, and then takes the steps.
func newWalkHistory(features []string, steps ...[]string) stackHistory {
	start := []string{"shoal deploy", "edit code works", "shoal deploy"}
	if slices.Contains(features, string(backups)) {
		start = slices.Insert(start, 1, "back up")
	}

	h := stackHistory{features, slices.Concat(start, slices.Concat(steps...))}
	if slices.ContainsFunc(h.steps, func(line string) bool { return strings.HasPrefix(line, "visitors ") }) {
		h.steps = append(h.steps, "visitors steady")
	}
	if slices.Contains(features, string(ownDisk)) { // only a boot shows whether the data is still on that disk
		h.steps = append(h.steps, "cut power all 5s")
	}
	return h
}

// walkCell is a state, a command and a way back, on one shape of application.
type walkCell struct {
	name    string
	history stackHistory
}

// listWalkCells returns a cell for each triple whose entries can be combined. The shapes take turns, so that each meets
// each command in several states and before each way back.
func listWalkCells() (cells []walkCell) {
	table := readWalkTable()
	shapes := table[kindShape]
	for i, state := range table[kindState] {
		for k, command := range table[kindCommand] {
			for n, way := range table[kindWayBack] {
				first := i + 5*k + 3*n
				for turn := first; turn < first+len(shapes); turn++ {
					shape := shapes[turn%len(shapes)]
					features, ok := combine(shape, state, command, way)
					if !ok {
						continue
					}

					// Of several pieces of advice, each gets its turn.
					piece := fmt.Sprint(turn/len(shapes) + i)
					wayBack := strings.ReplaceAll(strings.Join(way.steps, "\n"), "$TURN", piece)
					steps := slices.Concat(command.preparation, state.steps, allowFailure(command.steps))
					h := newWalkHistory(features, steps, strings.Split(wayBack, "\n"))
					cells = append(cells, walkCell{state.name + "," + command.name + "," + way.name, h})
					break
				}
			}
		}
	}
	return cells
}

// WalkParts is the number of parts of the walk, which are of about one size.
const WalkParts = 8

// WalkShare selects cells of the walk.
type WalkShare struct {
	// Of is the number of shares into which the walk is cut, and Index the one to run.
	Index, Of uint64
}

// CheckWalk plays a share of the walk. Its subtests are the parts, and theirs the cells, by the names of their entries.
func (s Simulation) CheckWalk(t *testing.T, share WalkShare) {
	var parts [WalkParts][]walkCell
	for _, cell := range listWalkCells() {
		hash := fnv.New64a() // so that a new entry moves no other cell
		hash.Write([]byte(cell.name))
		if n := mix(hash.Sum64()); n/WalkParts%share.Of == share.Index {
			parts[n%WalkParts] = append(parts[n%WalkParts], cell)
		}
	}

	for i, cells := range parts {
		t.Run(fmt.Sprint("part", i), func(t *testing.T) {
			for _, cell := range cells {
				t.Run(cell.name, func(t *testing.T) { s.check(t, cell.history) })
			}
		})
	}
}

// CheckWalkEntries plays each state and each command alone, as it is written. In the walk a command may fail, so a
// mistyped one would go unnoticed there.
func (s Simulation) CheckWalkEntries(t *testing.T) {
	table := readWalkTable()
	for _, entry := range slices.Concat(table[kindState], table[kindCommand]) {
		t.Run(entry.name, func(t *testing.T) {
			features, ok := combine(table[kindShape][0], entry)
			if !ok {
				features, _ = combine(entry)
			}
			s.check(t, newWalkHistory(features, entry.preparation, entry.steps))
		})
	}
}

// randomEntries is how many states, commands and ways back a random history has.
const randomEntries = 5

// CheckRandomHistory plays a history that a seed draws from the walk's entries, on an application with more features.
func (s Simulation) CheckRandomHistory(t *testing.T, seed uint64) {
	table, rng := readWalkTable(), rand.New(rand.NewPCG(seed, 0))
	chosen := []walkEntry{drawOne(rng, table[kindShape]...)}
	if seed%5 == 0 {
		chosen = []walkEntry{{stackHistory: parseHistory("app " + string(threeManagers))}}
	}

	add := func(kinds ...string) []string {
		for {
			entry := drawOne(rng, table[drawOne(rng, kinds...)]...)
			if _, ok := combine(append(chosen, entry)...); ok {
				chosen = append(chosen, entry)
				return allowFailure(slices.Concat(entry.preparation, entry.steps))
			}
		}
	}

	steps := slices.Concat(add(kindExtra), add(kindExtra))
	for range randomEntries {
		steps = append(steps, add(kindState, kindCommand, kindCommand, kindWayBack)...)
	}

	text := strings.ReplaceAll(strings.Join(steps, "\n"), "$TURN", fmt.Sprint(rng.IntN(6)))
	features, _ := combine(chosen...)
	s.check(t, newWalkHistory(features, parseHistory(text).steps, []string{"wait 1s"}))
}
