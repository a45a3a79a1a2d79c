package enginetest

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/jsonstream"

	"shoal.dev/shoal/internal/engine"
)

func testPull(s *suite) {
	if _, err := s.Engine.InspectImage(s.ctx, s.Remote, nil); !errdefs.IsNotFound(err) {
		s.Fatalf("%s is here before it was pulled: %v", s.Remote, err)
	}

	var statuses []string
	report := func(m jsonstream.Message) { statuses = append(statuses, m.Status) }
	if err := s.Engine.Pull(s.ctx, s.Remote, engine.PullOptions{}, report); err != nil {
		s.Fatal(err)
	}

	for _, want := range []string{
		"Pulling from ", "Pulling fs layer", "Downloading", "Download complete", "Pull complete",
		"Digest: sha256:", "Status: Downloaded newer image for " + s.Remote,
	} {
		if !slices.ContainsFunc(statuses, func(m string) bool { return strings.HasPrefix(m, want) }) {
			s.Errorf("the pull did not say %q: %q", want, statuses)
		}
	}

	statuses = nil
	if err := s.Engine.Pull(s.ctx, s.Remote, engine.PullOptions{}, report); err != nil {
		s.Fatal(err)
	}

	s.equal("last message of the second pull", statuses[len(statuses)-1], "Status: Image is up to date for "+s.Remote)
	i, err := s.Engine.InspectImage(s.ctx, s.Remote, nil)
	if err != nil {
		s.Fatal(err)
	}

	s.equal("tags", i.RepoTags, []string{s.Remote})
	if len(i.RepoDigests) != 1 || !strings.HasSuffix(i.RepoDigests[0], "@"+i.ID) {
		s.Fatalf("digests %q of image %s", i.RepoDigests, i.ID)
	}

	if err := s.Engine.Pull(s.ctx, s.Remote+"@"+i.ID, engine.PullOptions{}, nil); err != nil {
		s.Errorf("pull by digest: %v", err)
	}

	for _, ref := range []string{i.ID, i.ID[7:19], i.RepoDigests[0], s.Remote + "@" + i.ID} {
		if j, err := s.Engine.InspectImage(s.ctx, ref, nil); err != nil || j.ID != i.ID {
			s.Errorf("inspect %q: %v", ref, err)
		}
	}

	d, err := s.Engine.Distribution(s.ctx, s.Remote, nil)
	if err != nil || d.Descriptor.Digest.String() != i.ID || len(d.Platforms) == 0 {
		s.Errorf("distribution gave %+v, %v; want %s", d, err, i.ID)
	}

	s.equal("removal", s.removeImage(s.Remote), []string{"Untagged: " + s.Remote, "Deleted: " + i.ID})
}

// removeImage removes an image and returns the lines that a client would print.
func (s *suite) removeImage(ref string) []string {
	s.Helper()
	gone, err := s.Engine.RemoveImage(s.ctx, ref, false)
	if err != nil {
		s.Fatalf("remove %s: %v", ref, err)
	}
	return removalLines(gone)
}

func removalLines(gone []image.DeleteResponse) []string {
	lines := []string{}
	for _, g := range gone {
		if g.Untagged != "" {
			lines = append(lines, "Untagged: "+g.Untagged)
		} else {
			lines = append(lines, "Deleted: "+g.Deleted)
		}
	}

	return lines
}

func testImageInUse(s *suite) {
	id := s.create(engine.Spec{}, "sleep")
	s.start(id)
	i := s.inspectImage(s.Image)
	_, err := s.Engine.RemoveImage(s.ctx, i.ID, true)
	s.wantErr(err, errdefs.IsConflict, "conflict: unable to delete "+i.ID[7:19]+
		" (cannot be forced) - image is being used by running container "+id[:12])
	if err := s.Engine.Kill(s.ctx, id, ""); err != nil {
		s.Fatal(err)
	}

	s.wait(id)
	_, err = s.Engine.RemoveImage(s.ctx, i.ID[7:19], false)
	s.wantErr(err, errdefs.IsConflict, "conflict: unable to delete "+i.ID[7:19]+
		" (must be forced) - image is being used by stopped container "+id[:12])
	_, err = s.Engine.RemoveImage(s.ctx, s.Image, false)
	s.wantErr(err, errdefs.IsConflict, fmt.Sprintf(
		"conflict: unable to delete %s (must be forced) - container %s is using its referenced image %s",
		s.Image, id[:12], i.ID[7:19]))
	s.equal("names after refusals", s.inspectImage(s.Image).RepoTags, []string{s.Image})

	// Force removes the name but keeps the image for its container.
	gone, err := s.Engine.RemoveImage(s.ctx, s.Image, true)
	if err != nil {
		s.Fatal(err)
	}

	s.Cleanup(func() { _ = s.Engine.TagImage(context.Background(), i.ID, s.Image) })
	s.equal("removal by force", removalLines(gone), []string{"Untagged: " + s.Image})
	s.equal("names of the image", s.inspectImage(i.ID).RepoTags, []string{})
	s.start(id)
	if err := s.Engine.TagImage(s.ctx, i.ID, s.Image); err != nil {
		s.Fatal(err)
	}

	// If another name remains, no force is needed even while a container runs.
	if err := s.Engine.TagImage(s.ctx, s.Image, "spare:1"); err != nil {
		s.Fatal(err)
	}

	s.equal("removal of a spare name", s.removeImage("spare:1"), []string{"Untagged: spare:1"})
}

// inspectImage inspects an image that must exist.
func (s *suite) inspectImage(ref string) *image.InspectResponse {
	s.Helper()
	i, err := s.Engine.InspectImage(s.ctx, ref, nil)
	if err != nil {
		s.Fatalf("inspect %s: %v", ref, err)
	}
	return i
}

func testNoSuchImage(s *suite) {
	_, err := s.Engine.InspectImage(s.ctx, "missing:7", nil)
	s.wantErr(err, errdefs.IsNotFound, "No such image: missing:7")
	_, err = s.Engine.RemoveImage(s.ctx, "missing:7", false)
	s.wantErr(err, errdefs.IsNotFound, "No such image: missing:7")
	_, err = s.Engine.Images(s.ctx, engine.ImageListOptions{Filters: map[string][]string{"colour": {"red"}}})
	s.wantErr(err, errdefs.IsInvalidArgument, "invalid filter 'colour'")
	repo, _, _ := strings.Cut(s.Remote, ":")
	if i := strings.LastIndexByte(s.Remote, ':'); i > 0 {
		repo = s.Remote[:i]
	}

	err = s.Engine.Pull(s.ctx, repo+":never", engine.PullOptions{}, nil)
	s.wantErr(err, errdefs.IsNotFound, "manifest for "+repo+":never not found")
	list, err := s.Engine.Images(s.ctx, engine.ImageListOptions{Filters: map[string][]string{"reference": {s.Image}}})
	if err != nil || len(list) != 1 || !slices.Contains(list[0].RepoTags, s.Image) {
		s.Errorf("images %s: %+v, %v", s.Image, list, err)
	}
}

func testUsage(s *suite) {
	before, err := s.Engine.Usage(s.ctx)
	if err != nil {
		s.Fatal(err)
	}

	s.create(engine.Spec{}, "sleep")
	s.run("sleep")
	after, err := s.Engine.Usage(s.ctx)
	if err != nil {
		s.Fatal(err)
	}

	s.equal("usage", []int{after.Running - before.Running, after.Stopped - before.Stopped, after.Images},
		[]int{1, 1, before.Images})
}
