package volume

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/volume"
)

func TestPruneSparesProjectFolders(t *testing.T) {
	s := openTestStore(t, t.TempDir())
	ofStack := map[string]string{"com.docker.stack.namespace": "s"}
	volumes := map[string]map[string]string{
		"s_bind-data":     ofStack,
		"s_files-content": {"com.docker.stack.namespace": "s", "shoal.fill": "/.shoal/s_files-content"},
		"s_files.seeded":  ofStack, // as after a restore, it has only its record
		"s_files":         ofStack,
		"s_db":            ofStack,
		"dns_bind-zones":  {"com.docker.compose.project": "dns"},
	}
	for name, labels := range volumes {
		if _, err := s.Create(t.Context(), volume.CreateRequest{Name: name, Labels: labels}); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(s.dataDir("s_files.seeded"), "filled.json"), nil, 0o600); err != nil {
		t.Fatal(err)
	}

	want := []string{"dns_bind-zones", "s_db", "s_files"}
	dangling, err := s.List(t.Context(), map[string][]string{"dangling": {"true"}})
	if err != nil || len(dangling) != len(want) {
		t.Errorf("got the dangling volumes %v, %v, want %q", dangling, err, want)
	}

	pruned, err := s.Prune(t.Context(), map[string][]string{"all": {"true"}})
	if err != nil || !slices.Equal(pruned.VolumesDeleted, want) {
		t.Errorf("pruned %v, %v, want %q", pruned, err, want)
	}
	if err := s.Remove(t.Context(), "s_bind-data", false); err != nil {
		t.Error(err)
	}
}
