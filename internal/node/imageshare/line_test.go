package imageshare

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func joinAndChoose(l *line, p place, avoid ...string) []choice {
	l.join(p)
	return l.choose(p.nodeID, p.platform, nil, avoid)
}

func TestALineIsATreeOfFour(t *testing.T) {
	l, depths, levels := newLine(), map[string]int{}, map[int]int{}
	for i := range 1000 {
		id := fmt.Sprint(i)
		if choices := joinAndChoose(l, place{nodeID: id}); len(choices) > 0 {
			depths[id] = depths[choices[0].nodeID] + 1
		}
		levels[depths[id]]++
	}

	if got, want := fmt.Sprint(levels), "map[0:1 1:4 2:16 3:64 4:256 5:659]"; got != want {
		t.Errorf("nodes by their distance from the registry: got %s, want %s", got, want)
	}
}

// TestNobodyWaitsInACircle lets 1,000 nodes begin, end and repeat fetches at random.
func TestNobodyWaitsInACircle(t *testing.T) {
	random, l := rand.New(rand.NewPCG(1, 2)), newLine()
	waitsFor := map[string][]string{}

	var reaches func(from, to string, seen map[string]bool) bool
	reaches = func(from, to string, seen map[string]bool) bool {
		return slices.ContainsFunc(waitsFor[from], func(next string) bool {
			isNew := !seen[next]
			seen[next] = true
			return next == to || isNew && reaches(next, to, seen)
		})
	}

	for step := range 5000 {
		n := random.IntN(1000)
		p := place{fmt.Sprint(n), fmt.Sprint(n % 3), []string{"", "amd64", "arm64"}[random.IntN(3)]}
		if step < 1500 || random.IntN(2) == 0 {
			for _, c := range joinAndChoose(l, p) {
				if c.fetching {
					waitsFor[p.nodeID] = append(waitsFor[p.nodeID], c.nodeID)
				}
			}
			if reaches(p.nodeID, p.nodeID, map[string]bool{}) {
				t.Fatalf("step %d: node %s waits for itself", step, p.nodeID)
			}

			continue
		}

		l.end(p.nodeID, random.IntN(2) == 0)
		if m := l.members[p.nodeID]; m == nil || m.fetches == 0 { // those who wait for it get their answer
			delete(waitsFor, p.nodeID)
			for id, others := range waitsFor {
				waitsFor[id] = slices.DeleteFunc(others, func(other string) bool { return other == p.nodeID })
			}
		}
	}
}

func TestChoiceOfSources(t *testing.T) {
	for name, tc := range map[string]struct {
		holders, fetching []place
		asker             place
		avoid             []string
		want              string
	}{
		"the first asks the registry": {want: "[]"},
		"holders share the work": {
			holders: []place{{nodeID: "a"}, {nodeID: "b"}, {nodeID: "c"}, {nodeID: "d"}},
			want:    "[{a false false} {b false false} {c false false}]",
		},
		"one that is fetching is a spare": {
			holders: []place{{nodeID: "b"}}, fetching: []place{{nodeID: "a"}},
			want: "[{b false false} {a true true}]",
		},
		"its zone comes first": {
			holders: []place{{nodeID: "a", zone: "x"}}, fetching: []place{{nodeID: "b", zone: "y"}},
			asker: place{zone: "y"},
			want:  "[{b true false} {a false true}]",
		},
		"another platform is of no use": {
			holders: []place{{nodeID: "a", platform: "arm64"}, {nodeID: "b"}},
			asker:   place{platform: "amd64"},
			want:    "[{b false false}]",
		},
		"one that has failed comes last": {
			holders: []place{{nodeID: "a"}, {nodeID: "b"}}, avoid: []string{"a"},
			want: "[{b false false} {a false true}]",
		},
	} {
		l := newLine()
		for _, p := range tc.holders {
			l.addHolder(p)
		}
		for _, p := range tc.fetching {
			joinAndChoose(l, p)
		}

		tc.asker.nodeID = "asker"
		if got := fmt.Sprint(joinAndChoose(l, tc.asker, tc.avoid...)); got != tc.want {
			t.Errorf("%s: got %s, want %s", name, got, tc.want)
		}
	}
}

func FuzzParseRange(f *testing.F) {
	for _, header := range []string{"", "bytes=5-", "bytes=-5", "bytes=-5-", "bytes=1-2", "5-"} {
		f.Add(header)
	}

	f.Fuzz(func(t *testing.T, header string) {
		if offset, ok := parseRange(header); ok && offset < 0 {
			t.Errorf("%q has the offset %d", header, offset)
		}
	})
}
