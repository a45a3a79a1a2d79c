package lab_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
)

// Two REST servers on the laptop serve the same folder. The swarm has the key of the first.
const (
	appendOnlyServer = lab.ClientAddr + ":8401"
	fullServer       = lab.ClientAddr + ":8402"
	stolenRepository = "rest:http://" + appendOnlyServer + "/shop"
)

// TestBreakIn backs up to an append-only server, prunes from the laptop among forged snapshots, replaces all keys, and
// restores from the new repository. Hosts 1 and 2 are managers, 3 is a worker, and 4 is a spare.
func TestBreakIn(t *testing.T) {
	d := newDiaryLab(newTestLab(t, 4), "1")
	d.serveREST(fullServer, "--user admin --pass full")
	d.run("echo swarm:limited >swarm-key; echo admin:full >admin-key; " + d.on(1) + "secret create key swarm-key")

	const swarmKey = "--user swarm --pass limited"
	create := d.on(1) + "backup create --all --append-only --keep 7d --key-secret key --password-file password far "
	stop := d.serveREST(appendOnlyServer, swarmKey)
	d.expect(1, create+stolenRepository, "it is not append-only")
	stop()

	stop = d.serveREST(appendOnlyServer, swarmKey+" --append-only")
	d.run(create+stolenRepository, "is new and empty", "It is append-only")
	d.waitSaved(1)
	d.run(d.on(1)+"backup status", "deleting a probe object was refused")
	d.checkPruneAmongForgeries()

	stop()
	stop = d.serveREST(appendOnlyServer, swarmKey)
	d.expect(1, d.on(1)+"backup status", "far is not append-only", "should be append-only")
	stop()
	d.serveREST(appendOnlyServer, swarmKey+" --append-only")

	restore := d.restoreOn(4) + " --key-file swarm-key --place " + d.checkKeyRotation()
	d.expect(1, restore+" --drill", "another password")
	restore += " --password-file new-password"
	for n := 1; n <= 3; n++ {
		d.check(d.Kill(t.Context(), n))
	}

	before := d.listPlace()
	d.run(restore+" --drill", "The drill has ended, with 1 of 1 service up")
	d.waitForDump(4)
	if d.listPlace() != before {
		t.Error("the drill has written to the repository")
	}

	d.shoal(4, "swarm", "leave", "--force")
	d.waitFor(time.Minute, "the drill's volume is removed", func(context.Context) error {
		_, err := d.tryShoal(4, "volume", "rm", "--force", "diary")
		return err
	})
	d.run(restore, "The swarm is back, with 1 of 1 service up", " swarm rotate-keys")
	d.waitForDump(4)
	d.run(d.on(4)+"swarm rotate-keys --yes", "These nodes get new keys", "own keys are replaced")
}

// serveREST serves the laptop's folder "place" with rclone's implementation of restic's REST protocol.
func (d diaryLab) serveREST(addr, options string) (stop func()) {
	rclone := filepath.Join(d.Root, "bin/rclone/usr/bin/rclone")
	if _, err := os.Stat(rclone); err != nil {
		need.Missing(d.t, "run make bin/rclone: %v", err)
	}

	ctx, cancel := context.WithCancel(d.t.Context())
	server := d.command(ctx, fmt.Sprintf("mkdir -p place && exec %s serve restic --cache-objects=false --addr %s %s place",
		rclone, addr, options))
	d.check(server.Start())
	stop = func() {
		cancel()
		_ = server.Wait() // it was killed
	}
	d.t.Cleanup(stop)

	d.waitFor(time.Minute, "the REST server answers", func(ctx context.Context) error {
		return d.command(ctx, "curl -s "+addr).Run()
	})
	return stop
}

// checkPruneAmongForgeries adds snapshots with the swarm's key: an expired one, one from four days ago, and two that
// would displace the latter under a rule that keeps a day's first or last backup.
func (d diaryLab) checkPruneAmongForgeries() {
	restic := "TZ=UTC restic --no-cache -p password -r rest:http://swarm:limited@" + appendOnlyServer + "/shop "
	d.run(restic+"snapshots --json --tag shoal", "keep=7d")

	volumeID := d.shoal(1, "backup", "ls", "--format", "{{.VolumeID}}", "far")
	add := func(daysAgo int, hour string) string {
		date := time.Now().UTC().AddDate(0, 0, -daysAgo).Format(time.DateOnly)
		out := d.run(fmt.Sprintf("echo marker | %s backup --stdin --time '%s %s:00:00' --host %s "+
			"--tag shoal,volume=diary,keep=7d,id=%[4]s", restic, date, hour, strings.Fields(volumeID)[0]))
		return regexp.MustCompile(`snapshot (\w+) saved`).FindStringSubmatch(out)[1]
	}
	expired, kept := add(30, "02"), add(4, "02")
	add(4, "01")
	add(4, "23")

	prune := "shoal -H unix:///nowhere backup prune --password-file password "
	d.expect(1, prune+"--yes --key-file swarm-key "+stolenRepository, "is append-only, so nothing was deleted")

	prune += "--key-file admin-key rest:http://" + fullServer + "/shop"
	d.run(prune+" --dry-run --verbose", "delete  "+expired, "keep    "+kept, "1 backup would be deleted")
	d.expect(1, prune, "Delete 1 backup?", "nothing was changed")

	d.run(`p=$(ls -S place/shop/data/*/* | head -1); echo $p >damaged; cp $p pack; ` +
		`dd if=/dev/zero of=$p bs=1k seek=9 count=1 conv=notrunc`)
	d.expect(1, prune+" --yes", "failed its verification")
	d.run("cp pack $(cat damaged) && "+prune+" --yes", "Deleted 1 backup.")
	if left := d.run(d.on(1)+"backup ls far", kept); strings.Contains(left, expired) {
		d.t.Errorf("the expired backup %s is left:\n%s", expired, left)
	}
}

// handOutKeys locks the swarm, and adds two nodes and an admin's token.
func (d diaryLab) handOutKeys() (joinAsManager []string, token string) {
	d.shoal(1, "swarm", "init", "--force-new-cluster", "--autolock")
	join := func(token string) []string {
		return []string{"swarm", "join", "--token", token, d.Host(1).Addr + ":2377"}
	}
	joinAsManager = join(d.shoal(1, "swarm", "join-token", "-q", "manager"))
	d.shoal(2, joinAsManager...)
	d.shoal(3, join(d.shoal(1, "swarm", "join-token", "-q", "worker"))...)
	for n := 1; n <= 3; n++ {
		d.waitNodeStatus(1, n, "Ready", time.Minute)
	}

	d.shoal(1, "console", "serve", "--self-signed")
	token = d.createToken(1, "stolen", "admin")
	out, _ := d.commandWithToken(d.t.Context(), 1, token, "swarm", "rotate-keys", "--yes").CombinedOutput()
	if !strings.Contains(string(out), "your own token") {
		d.t.Fatalf("with a token: got %s, want a refusal", out)
	}
	return joinAsManager, token
}

// checkKeyRotation interrupts a rotation and continues it. It returns the new repository's address.
func (d diaryLab) checkKeyRotation() string {
	joinAsManager, token := d.handOutKeys()
	queries := []string{"swarm ca", "swarm unlock-key -q", "swarm join-token -q worker", "console ca", "backup password far"}
	readKeys := func() (keys []string) {
		for _, query := range queries {
			keys = append(keys, d.shoal(1, strings.Fields(query)...))
		}
		return keys
	}

	rotate, old, tasks := d.on(2)+"swarm rotate-keys --yes", readKeys(), d.taskIDs("diary")
	d.expect(1, rotate+" --repository far="+stolenRepository, "already holds a repository", "No key was replaced")
	d.run(rotate+" --dry-run", "RootCA")
	if !slices.Equal(readKeys(), old) {
		d.t.Fatal("a refusal or a dry run has replaced keys")
	}

	checkSite, links := d.watchSiteCertificate(), d.listLinks()
	d.waitSaved(1)
	d.expect(1, rotate+" --timeout 1ms", "Password:", "To continue")
	password := d.shoal(1, "backup", "password", "far")
	d.writeFile("new-password", []byte(password))
	result := d.run(rotate, "Continuing the rotation", password, "SWMKEY", "Revoke the storage keys")
	checkSite()
	d.wantLinksClosed(links)

	for i, key := range readKeys() {
		if key == old[i] {
			d.t.Errorf("shoal %s prints the same as before", queries[i])
		}
	}
	if d.commandWithToken(d.t.Context(), 1, token, "node", "ls").Run() == nil {
		d.t.Error("the old token still works")
	}
	d.wantRefusal(4, []string{"does not match"}, joinAsManager...)
	d.check(d.commandWithToken(d.t.Context(), 1, d.createToken(1, "fresh", "admin"), "node", "ls").Run())
	if now := d.taskIDs("diary"); !slices.Equal(now, tasks) {
		d.t.Errorf("the tasks are %v, want %v as before", now, tasks)
	}

	snapshots := d.run("ls place/shop/snapshots place/shop/swarm/snapshots")
	retired := regexp.MustCompile(`far-until-\S+`).FindString(result)
	d.expect(1, d.on(1)+"swarm backup --to "+retired, "only reads it")
	d.shoal(1, "exec", "diary.1", "rm", "/data/dump")
	d.run(d.on(1) + "volume restore --yes --from " + retired + " diary")
	d.waitForDump(1)
	d.run(d.on(1) + "volume backup diary") // the newest backup has the data that the restore has replaced

	d.waitSaved(1)
	d.run(d.on(1)+"backup status", "deleting a probe object was refused")
	if d.run("ls place/shop/snapshots place/shop/swarm/snapshots") != snapshots {
		d.t.Error("the swarm has written to the old repository after the rotation")
	}
	return regexp.MustCompile(`Address: +(\S+)`).FindStringSubmatch(result)[1]
}

// watchSiteCertificate starts a site. The returned function waits until it has another certificate, and removes it.
func (d diaryLab) watchSiteCertificate() (check func()) {
	edge := d.enableEdge(1)
	d.shoal(1, "service", "create", "--detach", "--name", "site", "--http", edgeSite, "hello:1")
	old := edge.waitSite(1, edgeSite)

	return func() {
		d.waitFor(2*time.Minute, "the site has a new certificate", func(context.Context) error {
			serial, err := edge.fetchOnce(1, edgeSite)
			if serial == old {
				return fmt.Errorf("it still has the serial number %s", old)
			}
			return err
		})
		d.shoal(1, "service", "rm", "site")
	}
}

// listLinks returns the remote ends of the connections to the first manager's port.
func (d diaryLab) listLinks() []string {
	return strings.Fields(d.runOn(1, "ss -Htn state established sport = :2377 | awk '{print $4}'"))
}

func (d diaryLab) wantLinksClosed(old []string) {
	now := d.listLinks()
	if len(old) == 0 || slices.ContainsFunc(now, func(link string) bool { return slices.Contains(old, link) }) {
		d.t.Errorf("the connections are %v, want none of those from before the rotation, %v", now, old)
	}
}

// TestKeyRotationWithoutItsRepository replaces the keys while a share is not mounted, and creates the repository later.
func TestKeyRotationWithoutItsRepository(t *testing.T) {
	d := newDiaryLab(newTestLab(t, 1), "1")
	d.run("mkdir share; " + d.on(1) + "backup create --all far $PWD/share/shop")
	d.waitSaved(1)
	oldCA := d.shoal(1, "swarm", "ca")

	d.run("mv share away")
	d.expect(1, d.on(1)+"swarm rotate-keys --yes", "own keys are replaced", "cannot create its successor",
		" backup update [--address ADDRESS] far")
	if d.shoal(1, "swarm", "ca") == oldCA {
		t.Error("the CA is the old one")
	}
	d.expect(1, d.on(1)+"backup status", " backup update far")

	d.run("mv away share; "+d.on(1)+"backup update far", "is new and empty")
	d.waitSaved(1)
}
