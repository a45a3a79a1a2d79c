//go:build !shoal_next

package cluster

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

var updateLevel = flag.Bool("update-level", false, "write the list of the open feature level's stored fields")

// releasedLevels holds the SHA-256 of each released level's list. A release adds a row, and no row ever changes.
// Version 0.2.0 released levels 2 and 3 together, so they share a list.
var releasedLevels = map[int]string{
	Level1: "7f4e159d435c5c544815c380ee71319483efa340e6506744f4da7008ede608db",
	Level3: "be60c5908858d1a7ad4b1ef7d52dda84752e555cea6457f0fb43652ec04c66ab",
	Level4: "1a2aa34322f6d508604256bb987b22121ad1436a8ec22a677a75f9abf19c5b17",
	Level5: "d59bea29974f0a6add84b0143ded047d0013c63ac01b5009c59f15b32cdbfe9c",
	Level6: "d34b22411d297cb905e27e54c68306e5d812188d0ad028419d13e492e0001630",
	Level7: "3a1a706ecac5c8729b7c1e82797553271e1b3970f5910bd15afc97add49aa551",
	Level8: "8011fd670923d2cbf29f138c32c1bef0650e8908c3ad6f9d181259d79850b116",
}

func levelFile(level int) string { return fmt.Sprintf("testdata/levels/%d.txt", level) }

func readLevel(t *testing.T, level int) []string {
	t.Helper()
	data, err := os.ReadFile(levelFile(level))
	if err != nil {
		t.Fatal(err)
	}
	return strings.FieldsFunc(string(data), func(r rune) bool { return r == '\n' || r == '\r' })
}

func TestReleasedLevelsAreClosed(t *testing.T) {
	stored := listStoredFields()
	for level, want := range releasedLevels {
		fields := readLevel(t, level)
		if got := fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(fields, "\n")+"\n"))); got != want {
			t.Errorf("%s has changed, but level %d is released, and its managers would drop a new field: "+
				"restore the file, and add the field to the open level", levelFile(level), level)
		}

		for _, field := range fields {
			if !stored[field] {
				t.Errorf("level %d stores %q, which this version would lose or misread: keep its name and type",
					level, field)
			}
		}
	}
}

func TestEveryStoredFieldHasALevel(t *testing.T) {
	unreleased := listStoredFields()
	for level := range releasedLevels {
		for _, field := range readLevel(t, level) {
			delete(unreleased, field)
		}
	}
	added := slices.Sorted(maps.Keys(unreleased))

	if _, isReleased := releasedLevels[Level]; isReleased {
		if len(added) > 0 {
			t.Errorf("level %d is released, so open level %d for these fields: %q", Level, Level+1, added)
		}
		return
	}

	if *updateLevel {
		if err := os.WriteFile(levelFile(Level), []byte(strings.Join(added, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	listed := readLevel(t, Level)
	for _, field := range added {
		if !slices.Contains(listed, field) {
			t.Errorf("the stored field %q has no level: write it only at level %d (see CONTRIBUTING.md), "+
				"then run this test with -update-level", field, Level)
		}
	}
	for _, field := range listed {
		if !unreleased[field] {
			t.Errorf("%s lists %q, which is not stored: run this test with -update-level", levelFile(Level), field)
		}
	}
}

// A new kind of record with a released level would reach managers that cannot decode it.
func TestKindsHaveTheLevelOfTheirList(t *testing.T) {
	for _, kind := range Kinds() {
		level := kind.FeatureLevel()
		if level == Level2 {
			level = Level3
		}

		if !*updateLevel && !slices.Contains(readLevel(t, level), string(kind)+" object") {
			t.Errorf("kind %s has level %d, but %s does not list it", kind, kind.FeatureLevel(), levelFile(level))
		}
	}
}
