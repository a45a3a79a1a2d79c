package deploy_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// TestFollowingATag moves a private tag to an image that fails, and then to one that works.
func TestFollowingATag(t *testing.T) {
	s := e2e.NewSharingLab(t, 1)
	digests := map[string]string{}
	for _, name := range []string{"first", "bad", "good"} {
		_, digests[name], _ = strings.Cut(s.Registry.Add(name, 0).Pinned, "@") // it has the empty file /NAME0
	}

	const tag = e2e.CountingAddr + "/app:1"
	moveTag := func(name string) {
		link := filepath.Join(s.Registry.Dir, "app")
		s.Check(os.Symlink(digests[name], link+".new"))
		s.Check(os.Rename(link+".new", link))
	}
	await := func(want string, args ...string) {
		s.WaitFor(time.Minute, want, func(context.Context) error {
			if out := s.CLI(1, args...); !strings.Contains(out, want) {
				return fmt.Errorf("got %s", out)
			}
			return nil
		})
	}
	awaitImage := func(name, state string) {
		format := "{{.Spec.TaskTemplate.ContainerSpec.Image}} {{json .UpdateStatus}}"
		await(fmt.Sprintf(`%s@%s {"State":%q`, tag, digests[name], state), "service", "inspect", "-f", format, "web")
	}

	moveTag("first")
	s.CLI(1, "service", "create", "--detach", "--name", "web", "--with-registry-auth", "--stop-signal", "KILL",
		"--label", "shoal.image.check=10s", "--update-failure-action", "continue", "--update-monitor", "3s",
		"--rollback-monitor", "1s", tag, "/bin/sh", "-c", "test ! -e /bad0 && exec sleep 3600")
	s.WaitRunning(1, "web", 1, time.Minute)

	moveTag("bad")
	awaitImage("first", "rollback_completed")
	await(digests["bad"][:19]+" was rolled back, and is not tried again", "service", "explain", "web")

	moveTag("good")
	awaitImage("good", "completed")
	s.WaitRunning(1, "web", 1, time.Minute)
	if activity := s.CLI(1, "console", "activity"); strings.Count(activity, "update service web: image "+tag+"@") != 2 {
		t.Errorf("want one update for each new image:\n%s", activity)
	}
}
