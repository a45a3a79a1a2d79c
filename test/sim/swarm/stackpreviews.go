package swarm

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// CheckPreviews lets previews come and go. Nothing of them may stay, and production must not notice.
func CheckPreviews(t *testing.T, client Client, count int) {
	app := plainApplication
	app.HasDatabase, app.Migration = true, byStep

	runStack(t, client, 1, app, func(u *stackUser) {
		before := u.mustDeploy(u.folder)
		for i := 0; i < count && !u.world.hasFailed(); i++ {
			u.tryPreview(before)
		}
	})
}

// isOfPreview reports whether a container is a preview's, or scrubs for one.
func (c appContainer) isOfPreview() bool {
	return strings.HasPrefix(c.task, stackName+"--") || c.isScrub()
}

func (c appContainer) isScrub() bool { return strings.HasPrefix(c.task, "scrub-") }

// tryPreview deploys the folder to a preview or rehearses it, and lets that end in any way. The leader may die.
func (u *stackUser) tryPreview(before serving) {
	script, ttl := drawOne(u.rng, "sleep 1s", "sleep 1s", "sleep 1s", "exit 1"), drawOne(u.rng, "1h", "1h", "40s")
	rules := []string{"stack", "previews", stackName, "--domain=preview.test", "--ttl=" + ttl}
	way := []string{"--preview=pr"}
	if u.app.HasDatabase {
		scrub := u.listRunning(appContainer.isDatabase)[0].service + "=" + u.writeFile("scrub", []byte(script))
		rules = append(rules, "--scrub="+scrub, "--login="+u.writeFile("login", []byte("a:b")))
		way = drawOne(u.rng, way, []string{"--preview=pr", "--with-data"}, []string{"--rehearse"})
	}
	u.mustRun(rules...)

	file := u.writeFolder(u.folder)
	deploy := u.start(commandLine{args: append([]string{"deploy", "-p", stackName, "-f", file}, way...)})

	crash := u.rng.IntN(4)
	if crash == 0 {
		u.pause()
		u.crashLeader(false)
	}

	mustFail := script == "exit 1" && way[len(way)-1] != "--preview=pr"
	mayFail := mustFail || crash == 0 || ttl != "1h" || !u.traitOf(u.folder.Code).isSound() || u.app.FollowsTag
	if err := deploy.wait(); err == nil && mustFail || err != nil && !mayFail {
		u.world.failf("the deploy with %q and the scrub step %q ends with %v", way, script, err)
	}

	u.awaitCalm()
	for _, p := range u.world.snapshot().PreviewsOf(stackName) {
		if ttl == "1h" || p.Domain == "" {
			u.mustRun("stack", "rm", p.ID)
		}
	}
	if crash == 1 {
		u.crashLeader(false)
	}

	for began := time.Now(); u.findPreviewRemains() != "" && !u.world.hasFailed(); time.Sleep(time.Second) {
		if time.Since(began) > 2*time.Minute {
			u.world.failf("a preview has left %s", u.findPreviewRemains())
		}
	}

	u.expectUnchanged(before, "a preview")
	u.checkLosses()
}

// findPreviewRemains names a record, a container or a file that tells of a preview, or returns "".
func (u *stackUser) findPreviewRemains() string {
	for _, kind := range cluster.Kinds() {
		for o := range u.world.snapshot().OfKind(kind) {
			data, _ := store.Marshal(o)
			if kind != cluster.KindAudit && strings.Contains(string(data), stackName+"--") {
				return fmt.Sprintf("%s %s", kind, data)
			}
		}
	}

	for _, h := range u.world.hosts {
		volumes, _ := filepath.Glob(filepath.Join(h.volumesDir(), "*", "volume.json"))
		notes, _ := filepath.Glob(filepath.Join(h.volumesDir(), "*", "*", "notes.json"))
		for _, file := range append(volumes, notes...) {
			if data, _ := os.ReadFile(file); strings.Contains(string(data), stackName+"--") {
				return file
			}
		}

		for _, c := range h.runningTasks() {
			if u.parseContainer(c.Image, c.Labels).isOfPreview() {
				return c.Names[0]
			}
		}
	}
	return ""
}
