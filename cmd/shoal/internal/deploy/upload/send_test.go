package upload

import (
	"testing"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/cluster"
)

func TestFindImage(t *testing.T) {
	const repository = "swarm.alt/shop/files@"
	images := source.Images{
		{Image: cluster.Image{ID: "former", Sources: []string{"1", "2"}}, Copies: 1},
		{Image: cluster.Image{ID: "b's", Sources: []string{"1", "3"}}, Copies: 1},
		{Image: cluster.Image{ID: "own", Sources: []string{"1"}}, Copies: 1},
		{Image: cluster.Image{ID: "lost", Sources: []string{"4"}}},
	}

	own := mount.Mount{Source: repository + "own", Target: "/t"}
	s := &Sender{Stack: stackOf("/project", "x"), images: images}
	s.Stack.Deployed = map[string][]mount.Mount{
		"a": {own},
		"b": {{Source: repository + "b's"}, {Source: repository + "lost"}},
	}

	for hash, want := range map[string]string{"1": repository + "own", "2": "", "3": repository + "b's", "4": ""} {
		got := s.findImage(&hashedListing{sourceHash: hash}, own, func(mount.Mount) bool { return true })
		if got != want {
			t.Errorf("the Source %s: got %q, want %q", hash, got, want)
		}
	}
}
