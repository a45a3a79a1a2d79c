package restic

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/test/need"
)

var roomy = RestoreOptions{NoLock: true}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func requireProgram(t *testing.T, name string) {
	t.Helper()
	if _, err := exec.LookPath(name); err != nil {
		need.Missing(t, "run make prereqs: %v", err)
	}
}

func requireRestic(t *testing.T) {
	t.Helper()
	program, _ := release.Restic.Find()
	requireProgram(t, program)
}

func accessTo(address, key string) cluster.BackupAccess {
	return cluster.BackupAccess{BackupPlaceSpec: cluster.BackupPlaceSpec{Address: address}, Password: "x", Key: key}
}

func startS3(t *testing.T) cluster.BackupAccess {
	s3 := gofakes3.New(s3mem.New()).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.Contains(r.Header.Get("Authorization"), "Credential=anna/") {
			t.Errorf("%s %s is not signed with the place's key", r.Method, r.URL)
		}
		s3.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)

	return accessTo("s3:"+server.URL+"/bucket/shoal", "anna:se/cret")
}

func shell(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

func emptyTree(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), DataDir)
	must(t, os.Mkdir(dir, 0o700))
	return dir
}

func sampleTree(t *testing.T) string {
	dir := emptyTree(t)
	shell(t, dir, `seq 9999 >file; ln file hard; ln -s /nowhere link; mkfifo pipe; mkdir 'a b'; : >"$(printf '\376')"
		[ "$(id -u)" != 0 ] || chown 70:71 . file; chmod 2750 . file`)
	return dir
}

func mustOpen(t *testing.T, access cluster.BackupAccess) *Repository {
	requireRestic(t)
	r, err := Open(access, "")
	must(t, err)
	t.Cleanup(r.Close)
	return r
}

// openFolder returns an empty repository. restic made it on a busy machine, so its key is cheap to derive.
func openFolder(t *testing.T) *Repository {
	t.Parallel()
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS("testdata/empty")))
	shell(t, dir, "mkdir data index locks snapshots")
	return mustOpen(t, accessTo(dir, ""))
}

func ago(days float64) time.Time {
	return time.Date(2020, 6, 30, 12, 0, 0, 0, time.UTC).Add(-time.Duration(days*24) * time.Hour)
}

// save makes a backup whose settings are daysAgo.
func save(t *testing.T, r *Repository, dir, volumeID string, daysAgo float64, confirmed bool) string {
	t.Helper()
	b := cluster.Backup{Volume: "db", VolumeID: volumeID, Epoch: 3}
	b.At, b.Unconfirmed = ago(daysAgo), !confirmed
	id, err := r.Save(t.Context(), dir, b, Lifetime{}, daysAgo)
	must(t, err)
	return id[:8]
}

// TestS3 backs up with the nodes' password, and restores with the user's. The lab tests SFTP.
func TestS3(t *testing.T) {
	t.Parallel()
	requireRestic(t)
	access := startS3(t)
	_, err := Prepare(t.Context(), access, true)
	must(t, err)

	source, restored := sampleTree(t), emptyTree(t)
	id := save(t, mustOpen(t, access.ForNodes()), source, "v", 0, true)
	r := mustOpen(t, access)
	must(t, r.Restore(t.Context(), id, restored, roomy))

	manifest, err := NewManifest(t.Context(), source)
	must(t, err)
	must(t, manifest.Compare(t.Context(), restored))
}

func TestPruneTouchesOnlyItsOwnSeries(t *testing.T) {
	r, dir := openFolder(t), sampleTree(t)
	save(t, r, dir, "v", 30, true)
	want := []string{
		save(t, r, dir, "v2", 40, true), // the same name in an earlier swarm
		save(t, r, dir, "v2", 39, true),
		save(t, r, dir, "v2", 35, true),
		save(t, r, dir, "v", 10.25, true),
		save(t, r, dir, "v", 10, false), // later that day, by a home that was cut off
		save(t, r, dir, "v", 0.25, true),
		save(t, r, dir, "v", 0, true), // just after a mistake
	}

	must(t, r.Prune(t.Context(), "v", cluster.Retention{}))
	must(t, r.Prune(t.Context(), "v", cluster.Retention{Days: 2}))
	left, err := r.List(t.Context(), cluster.BackupQuery{})
	must(t, err)

	same := func(b cluster.Backup, id string) bool {
		return b.ID[:8] == id && b.Volume == "db" && b.Epoch == 3 && !b.Incomplete && b.Unconfirmed == (id == want[4])
	}
	if !slices.EqualFunc(left, want, same) {
		t.Errorf("left %+v, want %v", left, want)
	}
	if n := shell(t, r.access.Address, "ls snapshots | wc -l"); n != "15" {
		t.Errorf("7 backups and the mark of a prune take %s snapshots", n)
	}

	var settings float64
	if err := r.ReadSettings(t.Context(), left[3].ID, &settings); settings != 10.25 {
		t.Errorf("got the settings %v, %v", settings, err)
	}
}

func TestFaultsOfAPlace(t *testing.T) {
	r, ctx := openFolder(t), t.Context()
	id := save(t, r, sampleTree(t), "v", 0, true)
	must(t, r.ReadBack(ctx, id))

	wantError(t, r.Restore(ctx, id, emptyTree(t), RestoreOptions{Disk: testDisk{room: -1}}), "the backup takes up to")
	wantError(t, r.Restore(ctx, "deadbeef", emptyTree(t), roomy), "deadbeef")

	_, err := Prepare(ctx, r.access.ForNodes(), true)
	wantError(t, err, "--password-file")

	shell(t, r.access.Address, `f=$(ls -S data/*/* | head -1); chmod u+w $f
		echo rot | dd of=$f bs=1 seek=99 conv=notrunc`)
	wantError(t, r.Restore(ctx, id, emptyTree(t), roomy), "restic: ")
	wantError(t, r.ReadBack(ctx, id), "restic: ")

	shell(t, r.access.Address, "rm -rf ./*") // as if unmounted
	_, err = r.Save(ctx, sampleTree(t), cluster.Backup{VolumeID: "v"}, Lifetime{}, nil)
	wantError(t, err, "must be mounted")
	_, err = SaveSwarm(ctx, r.access, "", SwarmFile{Name: RecordsFile}, strings.NewReader("records"))
	wantError(t, err, "cannot open")

	if files := shell(t, r.access.Address, "ls"); files != "" {
		t.Errorf("wrote %s to the bare mount point", files)
	}
}

func TestAnIncompleteBackupDisplacesNoWholeOne(t *testing.T) {
	r, dir := openFolder(t), sampleTree(t)
	save(t, r, dir, "v", 10, true)

	root, err := os.OpenRoot(dir)
	must(t, err)
	defer root.Close()
	must(t, root.MkdirAll(strings.Repeat(strings.Repeat("d", 250)+"/", 18), 0o700)) // too long a path, even for root

	// Save writes nothing after this error, so it leaves what a crash would.
	_, err = r.Save(t.Context(), dir, cluster.Backup{VolumeID: "v", At: ago(0)}, Lifetime{}, nil)
	wantError(t, err, errIncomplete.Error())

	must(t, r.Prune(t.Context(), "v", cluster.Retention{Days: 1}))
	all, err := r.List(t.Context(), cluster.BackupQuery{})
	if len(all) != 2 || all[0].Incomplete || !all[1].Incomplete {
		t.Errorf("got %+v, %v", all, err)
	}
}

func TestOnlyABackupThatAsksForAReceiptNeedsOne(t *testing.T) {
	for tags, want := range map[string]bool{"shoal id=v": false, "shoal": true, "shoal id=v needs-receipt": true} {
		if got := (snapshot{Tags: strings.Fields(tags)}).asBackup(false).Incomplete; got != want {
			t.Errorf("%s is incomplete: %v", tags, got)
		}
	}
}

func TestMessagesOfLaterVersions(t *testing.T) {
	for stderr, want := range map[string]string{
		"Stat(<config/>) returned error, retrying after 1s: gone":         "gave up: cannot open the repository: gone",
		`{"message":"Fatal: unable to open config file: gone\nIs there"}`: "cannot open the repository: gone",
		`{"error":{"message":"read /a: I/O error"},"item":"/a"}`:          "restic: read /a: I/O error",
		`{"error":{"Op":"read","Err":5},"item":"/a"}`:                     "restic: /a",
	} {
		got := ""
		text := readMessages(strings.NewReader(stderr), func() { got = "gave up: " })
		got += explain(1, text).Error()
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestPruneYieldsToARunningBackup(t *testing.T) {
	r := openFolder(t)
	other := exec.Command("restic", slices.Concat(r.options, []string{"backup", "--stdin"})...)
	stdin, err := other.StdinPipe()
	must(t, errors.Join(err, other.Start()))
	_, err = io.WriteString(stdin, strings.Repeat("x", 2<<20)) // once it reads, it has its lock
	must(t, err)

	err = r.Prune(t.Context(), "v", cluster.Retention{Days: 1})
	if !errors.Is(err, ErrLocked) || lockAge(err.Error()) == 0 || isStale(err.Error()) {
		t.Errorf("got %v", err)
	}

	must(t, errors.Join(stdin.Close(), other.Wait()))
}

func TestStaleLocks(t *testing.T) {
	here, _ := os.Hostname()
	for lock, want := range map[[2]string]bool{
		{here, "4m59.5s"}:      false,
		{here, "11m0s"}:        true,
		{here + "2", "11m0s"}:  false,
		{here + "2", "1h2m3s"}: true,
		{here, "-2h0m0s"}:      false,
	} {
		got := isStale("locked by PID 7 on " + lock[0] + " by root (UID 0, GID 0); (" + lock[1] + " ago)")
		if got != want {
			t.Errorf("%v is stale: %v", lock, got)
		}
	}
}

func TestNodesCannotReadTheSwarmsRecords(t *testing.T) {
	access := openFolder(t).access
	_, err := SaveSwarm(t.Context(), access, "", SwarmFile{Name: RecordsFile}, strings.NewReader("records\n"))
	must(t, err)

	access.Address += "/swarm"
	wantError(t, mustOpen(t, access.ForNodes()).probe(t.Context()), "another password")
}

func TestManifestFindsDifferences(t *testing.T) {
	for change, want := range map[string]string{
		"printf 2 1<>file; chmod 2750 file": `"./file" differs`,
		"chmod 700 .":                       `"." differs`,
		"ln -sf other link":                 `"./link" differs`,
		"mv pipe tube":                      `"./tube" differs`,
		"rmdir 'a b'":                       "1 of 7 files",
	} {
		dir := sampleTree(t)
		manifest, err := NewManifest(t.Context(), dir)
		must(t, err)

		shell(t, dir, change)
		wantError(t, manifest.Compare(t.Context(), dir), want)
	}
}

const sampleSSHKey = "-----BEGIN SAMPLE PRIVATE KEY-----\nAAAA\n-----END SAMPLE PRIVATE KEY-----"

var addresses = []struct{ address, key, refusal string }{
	{"/mnt/my backups", "", ""},
	{"s3:s3.example.test/b", "id:hush", ""},
	{"s3:http://[::1]:9000/b/c", "[default]\r\naws_access_key_id = id\r\naws_secret_access_key = hush", ""},
	{"s3:https://example.test/b", "export AWS_ACCESS_KEY_ID='id'\nexport AWS_SECRET_ACCESS_KEY=\"hush\"", ""},
	{"sftp:u@example.test:backups", sampleSSHKey, ""},
	{"sftp://u@example.test:23//srv", sampleSSHKey, ""},
	{"rest:https://example.test:8000/shop/", "ann:hush", ""},
	{"rest:http://[::1]", "", ""},
	{"rest:https://example.test/shop", "hush", "USER:PASSWORD"},
	{"rest:example.test/shop", "", "must be rest:https"},
	{"backups", "", "must be s3:"},
	{"/", "", "must be s3:"},
	{"/mnt\r", "", "one line"},
	{"s3://bucket", "id:hush", "must be s3:"},
	{"s3:https://id:hush@example.test/b", "", "must be s3:"},
	{"s3:example.test/b", "", "--key-file"},
	{"s3:example.test/b", "hush", "ID:SECRET"},
	{"s3:example.test/b", "aws_access_key_id=a\naws_secret_access_key=hush\naws_access_key_id=b", "one key"},
	{"sftp:u@-v:/srv", sampleSSHKey, "must be s3:"},
	{"sftp:u@example.test:/srv", "ssh-ed25519 hush", "private SSH key"},
}

func TestParseBackend(t *testing.T) {
	for _, c := range addresses {
		switch b, err := parseBackend(accessTo(c.address, c.key)); {
		case err != nil && strings.Contains(err.Error(), "hush"):
			t.Errorf("the error shows the key: %v", err)
		case c.refusal != "":
			wantError(t, err, c.refusal)
		case err != nil, b.env != nil && b.env[1] != "AWS_SECRET_ACCESS_KEY=hush":
			t.Errorf("%s: got %+v, %v", c.address, b, err)
		}
	}
}

func FuzzParseBackend(f *testing.F) {
	for _, c := range addresses {
		f.Add(c.address, c.key)
	}

	f.Fuzz(func(t *testing.T, address, key string) {
		b, err := parseBackend(accessTo(address, key))
		if err == nil && strings.HasPrefix(address, "s3:") && len(b.env) < 2 {
			t.Error("S3 without a key")
		}

		for _, word := range []string{b.user, b.host, b.port} {
			if strings.HasPrefix(word, "-") || strings.ContainsAny(word, " \t'\"\\") {
				t.Errorf("ssh would not take %q for one name", word)
			}
		}
	})
}

func TestPruneKeepsTheLastSetOfOneMoment(t *testing.T) {
	r, dir := openFolder(t), sampleTree(t)
	save(t, r, dir, "data", 20, true)
	want := []string{save(t, r, dir, "wal", 20, true), save(t, r, dir, "data", 10, true)}
	want = append(want, save(t, r, dir, "wal", 10, true), save(t, r, dir, "data", 0, true))

	must(t, r.Prune(t.Context(), "data", cluster.Retention{Days: 1}))
	left, err := r.List(t.Context(), cluster.BackupQuery{})
	must(t, err)

	isUnwanted := func(b cluster.Backup) bool { return b.Incomplete || !slices.Contains(want, b.ID[:8]) }
	if len(left) != len(want) || slices.ContainsFunc(left, isUnwanted) {
		t.Errorf("left %+v, want %v", left, want)
	}
}
