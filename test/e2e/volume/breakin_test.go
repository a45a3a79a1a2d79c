package volume_test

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
	"shoal.dev/shoal/test/e2e"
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
	d := newDiaryLab(e2e.NewLab(t, 4), "1")
	d.serveREST(fullServer, "--user admin --pass full")
	d.Run("echo swarm:limited >swarm-key; echo admin:full >admin-key; " + d.on(1) + "secret create key swarm-key")

	const swarmKey = "--user swarm --pass limited"
	create := d.on(1) + "backup create --all --append-only --keep 7d --key-secret key --password-file password far "
	stop := d.serveREST(appendOnlyServer, swarmKey)
	d.Expect(1, create+stolenRepository, "it is not append-only")
	stop()

	stop = d.serveREST(appendOnlyServer, swarmKey+" --append-only")
	d.Run(create+stolenRepository, "is new and empty", "It is append-only")
	d.WaitSaved(1)
	d.Run(d.on(1)+"backup status", "deleting a probe object was refused")
	d.checkPruneAmongForgeries()

	stop()
	stop = d.serveREST(appendOnlyServer, swarmKey)
	d.Expect(1, d.on(1)+"backup status", "far is not append-only", "should be append-only")
	stop()
	d.serveREST(appendOnlyServer, swarmKey+" --append-only")

	restore := d.restoreOn(4) + " --key-file swarm-key --place " + d.checkKeyRotation()
	d.Expect(1, restore+" --drill", "another password")
	restore += " --password-file new-password"
	for n := 1; n <= 3; n++ {
		d.Check(d.Kill(t.Context(), n))
	}

	before := d.listPlace()
	d.Run(restore+" --drill", "The drill has ended, with 1 of 1 service up")
	waitForDump(d.Laptop, 4)
	if d.listPlace() != before {
		t.Error("the drill has written to the repository")
	}

	d.CLI(4, "swarm", "leave", "--force")
	d.WaitFor(time.Minute, "the drill's volume is removed", func(context.Context) error {
		_, err := d.TryCLI(4, "volume", "rm", "--force", "diary")
		return err
	})
	d.Run(restore, "The swarm is back, with 1 of 1 service up", " swarm rotate-keys")
	waitForDump(d.Laptop, 4)
	d.Run(d.on(4)+"swarm rotate-keys --yes", "These nodes get new keys", "own keys are replaced")
}

// serveREST serves the laptop's folder "place" with rclone's implementation of restic's REST protocol.
func (d diaryLab) serveREST(addr, options string) (stop func()) {
	rclone := filepath.Join(d.Root, "bin/rclone/usr/bin/rclone")
	if _, err := os.Stat(rclone); err != nil {
		need.Missing(d.T, "run make bin/rclone: %v", err)
	}

	ctx, cancel := context.WithCancel(d.T.Context())
	server := d.ShellCommand(ctx, fmt.Sprintf(
		"mkdir -p place && exec %s serve restic --cache-objects=false --addr %s %s place",
		rclone, addr, options))
	d.Check(server.Start())
	stop = func() {
		cancel()
		_ = server.Wait() // it was killed
	}
	d.T.Cleanup(stop)

	d.WaitFor(time.Minute, "the REST server answers", func(ctx context.Context) error {
		return d.ShellCommand(ctx, "curl -s "+addr).Run()
	})
	return stop
}

// checkPruneAmongForgeries adds snapshots with the swarm's key: an expired one, one from four days ago, and two that
// would displace the latter under a rule that keeps a day's first or last backup.
func (d diaryLab) checkPruneAmongForgeries() {
	restic := "TZ=UTC restic --no-cache -p password -r rest:http://swarm:limited@" + appendOnlyServer + "/shop "
	d.Run(restic+"snapshots --json --tag shoal", "keep=7d")

	volumeID := d.CLI(1, "backup", "ls", "--format", "{{.VolumeID}}", "far")
	add := func(daysAgo int, hour string) string {
		date := time.Now().UTC().AddDate(0, 0, -daysAgo).Format(time.DateOnly)
		out := d.Run(fmt.Sprintf("echo marker | %s backup --stdin --time '%s %s:00:00' --host %s "+
			"--tag shoal,volume=diary,keep=7d,id=%[4]s", restic, date, hour, strings.Fields(volumeID)[0]))
		return regexp.MustCompile(`snapshot (\w+) saved`).FindStringSubmatch(out)[1]
	}
	expired, kept := add(30, "02"), add(4, "02")
	add(4, "01")
	add(4, "23")

	prune := "shoal -H unix:///nowhere backup prune --password-file password "
	d.Expect(1, prune+"--yes --key-file swarm-key "+stolenRepository, "is append-only, so nothing was deleted")

	prune += "--key-file admin-key rest:http://" + fullServer + "/shop"
	d.Run(prune+" --dry-run --verbose", "delete  "+expired, "keep    "+kept, "1 backup would be deleted")
	d.Expect(1, prune, "Delete 1 backup?", "nothing was changed")

	d.Run(`p=$(ls -S place/shop/data/*/* | head -1); echo $p >damaged; cp $p pack; ` +
		`dd if=/dev/zero of=$p bs=1k seek=9 count=1 conv=notrunc`)
	d.Expect(1, prune+" --yes", "failed its verification")
	d.Run("cp pack $(cat damaged) && "+prune+" --yes", "Deleted 1 backup.")
	if left := d.Run(d.on(1)+"backup ls far", kept); strings.Contains(left, expired) {
		d.T.Errorf("the expired backup %s is left:\n%s", expired, left)
	}
}

// handOutKeys locks the swarm, and adds two nodes and an admin's token.
func (d diaryLab) handOutKeys() (joinAsManager []string, token string) {
	d.CLI(1, "swarm", "init", "--force-new-cluster", "--autolock")
	join := func(token string) []string {
		return []string{"swarm", "join", "--token", token, d.Host(1).Addr + ":2377"}
	}
	joinAsManager = join(d.CLI(1, "swarm", "join-token", "-q", "manager"))
	d.CLI(2, joinAsManager...)
	d.CLI(3, join(d.CLI(1, "swarm", "join-token", "-q", "worker"))...)
	for n := 1; n <= 3; n++ {
		d.WaitNodeStatus(1, n, "Ready", time.Minute)
	}

	d.CLI(1, "console", "serve", "--self-signed")
	token = d.CreateToken(1, "stolen", "admin")
	out, _ := d.CommandWithToken(d.T.Context(), 1, token, "swarm", "rotate-keys", "--yes").CombinedOutput()
	if !strings.Contains(string(out), "your own token") {
		d.T.Fatalf("with a token: got %s, want a refusal", out)
	}
	return joinAsManager, token
}

// checkKeyRotation interrupts a rotation and continues it. It returns the new repository's address.
func (d diaryLab) checkKeyRotation() string {
	joinAsManager, token := d.handOutKeys()
	queries := []string{"swarm ca", "swarm unlock-key -q", "swarm join-token -q worker", "console ca",
		"backup password far"}
	readKeys := func() (keys []string) {
		for _, query := range queries {
			keys = append(keys, d.CLI(1, strings.Fields(query)...))
		}
		return keys
	}

	rotate, old, tasks := d.on(2)+"swarm rotate-keys --yes", readKeys(), d.TaskIDs("diary")
	d.Expect(1, rotate+" --repository far="+stolenRepository, "already holds a repository", "No key was replaced")
	d.Run(rotate+" --dry-run", "RootCA")
	if !slices.Equal(readKeys(), old) {
		d.T.Fatal("a refusal or a dry run has replaced keys")
	}

	checkSite, links := d.watchSiteCertificate(), d.listLinks()
	d.WaitSaved(1)
	d.Expect(1, rotate+" --timeout 1ms", "Password:", "To continue")
	password := d.CLI(1, "backup", "password", "far")
	d.WriteFile("new-password", []byte(password))
	result := d.Run(rotate, "Continuing the rotation", password, "SWMKEY", "Revoke the storage keys")
	checkSite()
	d.wantLinksClosed(links)

	for i, key := range readKeys() {
		if key == old[i] {
			d.T.Errorf("shoal %s prints the same as before", queries[i])
		}
	}
	if d.CommandWithToken(d.T.Context(), 1, token, "node", "ls").Run() == nil {
		d.T.Error("the old token still works")
	}
	d.WantRefusal(4, []string{"does not match"}, joinAsManager...)
	d.Check(d.CommandWithToken(d.T.Context(), 1, d.CreateToken(1, "fresh", "admin"), "node", "ls").Run())
	if now := d.TaskIDs("diary"); !slices.Equal(now, tasks) {
		d.T.Errorf("the tasks are %v, want %v as before", now, tasks)
	}

	snapshots := d.Run("ls place/shop/snapshots place/shop/swarm/snapshots")
	retired := regexp.MustCompile(`far-until-\S+`).FindString(result)
	d.Expect(1, d.on(1)+"swarm backup --to "+retired, "only reads it")
	d.CLI(1, "exec", "diary.1", "rm", "/data/dump")
	d.Run(d.on(1) + "volume restore --yes --from " + retired + " diary")
	waitForDump(d.Laptop, 1)
	d.Run(d.on(1) + "volume backup diary") // the newest backup has the data that the restore has replaced

	d.WaitSaved(1)
	d.Run(d.on(1)+"backup status", "deleting a probe object was refused")
	if d.Run("ls place/shop/snapshots place/shop/swarm/snapshots") != snapshots {
		d.T.Error("the swarm has written to the old repository after the rotation")
	}
	return regexp.MustCompile(`Address: +(\S+)`).FindStringSubmatch(result)[1]
}

// watchSiteCertificate starts a site. The returned function waits until it has another certificate, and removes it.
func (d diaryLab) watchSiteCertificate() (check func()) {
	edge := d.EnableEdge(1)
	d.CLI(1, "service", "create", "--detach", "--name", "site", "--http", e2e.EdgeSite, "hello:1")
	old := edge.WaitSite(1, e2e.EdgeSite)

	return func() {
		d.WaitFor(2*time.Minute, "the site has a new certificate", func(context.Context) error {
			serial, err := edge.FetchOnce(1, e2e.EdgeSite)
			if serial == old {
				return fmt.Errorf("it still has the serial number %s", old)
			}
			return err
		})
		d.CLI(1, "service", "rm", "site")
	}
}

// listLinks returns the remote ends of the connections to the first manager's port.
func (d diaryLab) listLinks() []string {
	return strings.Fields(d.RunOn(1, "ss -Htn state established sport = :2377 | awk '{print $4}'"))
}

func (d diaryLab) wantLinksClosed(old []string) {
	now := d.listLinks()
	if len(old) == 0 || slices.ContainsFunc(now, func(link string) bool { return slices.Contains(old, link) }) {
		d.T.Errorf("the connections are %v, want none of those from before the rotation, %v", now, old)
	}
}

// TestKeyRotationWithoutItsRepository replaces the keys while a share is not mounted, and creates the repository later.
func TestKeyRotationWithoutItsRepository(t *testing.T) {
	d := newDiaryLab(e2e.NewLab(t, 1), "1")
	d.Run("mkdir share; " + d.on(1) + "backup create --all far $PWD/share/shop")
	d.WaitSaved(1)
	oldCA := d.CLI(1, "swarm", "ca")

	d.Run("mv share away")
	d.Expect(1, d.on(1)+"swarm rotate-keys --yes", "own keys are replaced", "cannot create its successor",
		" backup update [--address ADDRESS] far")
	if d.CLI(1, "swarm", "ca") == oldCA {
		t.Error("the CA is the old one")
	}
	d.Expect(1, d.on(1)+"backup status", " backup update far")

	d.Run("mv away share; "+d.on(1)+"backup update far", "is new and empty")
	d.WaitSaved(1)
}
