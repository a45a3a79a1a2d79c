package upgrade_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/mod/semver"

	"shoal.dev/shoal/lab"
)

// The first release whose specimen holds each of these.
const (
	sinceVolumeBackups   = "0.2.0" // and with them data that a restore has set aside
	sinceComposeMode     = "0.3.0" // the stacks shop and blog
	sinceImageVolumes    = "0.4.0" // an image's VOLUME has a name, and so a backup
	sinceTrimmedSecrets  = "0.4.0" // a secret that is only a variable loses its CR
	sinceStoredVariables = "0.5.0"
	sinceExternalNames   = "0.5.0" // an external volume's name keeps the project's prefix
	sinceCheckpoints     = "0.5.0" // the stack cafe
	sinceSetAsideCode    = "0.6.0" // data that is set aside names the revision that ran with it
)

// specimen is what one release has stored: a data folder, a backup, and the project of the stack shop.
type specimen struct {
	release string
	dir     string
}

// has reports whether the specimen is of the given release or a later one.
func (s specimen) has(since string) bool { return semver.Compare("v"+s.release, "v"+since) >= 0 }

// TestSpecimens opens the data folder and restores the backup of every release with today's programs.
func TestSpecimens(t *testing.T) {
	for _, s := range listSpecimens(t) {
		t.Run(s.release, func(t *testing.T) {
			t.Run("data", func(t *testing.T) {
				h := s.openDataFolder(t)
				h.checkFacts(s.listRecords())
				h.checkFacts(s.listFiles())
				h.checkFacts(s.listFilesWithoutBackup())
				s.checkFirstDeploy(h)
				s.checkRestorePoints(h)
			})

			t.Run("backup", func(t *testing.T) {
				h := s.restoreBackup(t)
				h.checkFacts(s.listRecords())
				h.checkFacts(s.listFiles())
			})
		})
	}
}

func listSpecimens(t *testing.T) []specimen {
	root, err := lab.FindRoot()
	if err != nil {
		t.Fatal(err)
	}

	entries, err := os.ReadDir(filepath.Join(root, specimensDir))
	if err != nil {
		t.Fatal(err)
	}

	var all []specimen
	for _, e := range entries {
		if semver.IsValid("v" + e.Name()) {
			all = append(all, specimen{e.Name(), filepath.Join(root, specimensDir, e.Name())})
		}
	}
	if len(all) == 0 {
		t.Fatalf("%s has no specimens", specimensDir)
	}

	return all
}

// openDataFolder boots host 1 with the specimen's data folder. The project and the backup are where they were then, so
// that h.run("cd shop && shoal deploy") deploys the same files again.
func (s specimen) openDataFolder(t *testing.T) specimenHost {
	prepare := s.unpack("data", "/var/lib/shoal") + s.unpack("backup", ".")
	if s.has(sinceComposeMode) {
		prepare += fmt.Sprintf("cp -r %q .\n", filepath.Join(s.dir, "shop"))
	}

	return bootSpecimenHost(newSpecimenLab(t), 1, prepare)
}

// restoreBackup restores the specimen's backup on an empty host, which has another name and another address.
func (s specimen) restoreBackup(t *testing.T) specimenHost {
	h := bootSpecimenHost(newSpecimenLab(t), 2, s.unpack("backup", "."))

	source := "backup/swarm.backup"
	if s.has(sinceVolumeBackups) {
		source = "--yes --timeout 2m --password-file backup/password --place $PWD/backup/repository"
	}

	h.run("shoal swarm restore --advertise-addr " + h.Host(2).Addr + " " + source)
	return h
}

// unpack returns the command that unpacks one of the specimen's archives into dir.
func (s specimen) unpack(name, dir string) string {
	return fmt.Sprintf("tar --extract --numeric-owner --xattrs --xattrs-include='*' --file %q --directory %s\n",
		filepath.Join(s.dir, name+".tar.zst"), dir)
}

// specimenFact is a script, and all that it must print.
type specimenFact struct{ script, want string }

func (h specimenHost) checkFacts(facts []specimenFact) {
	h.T.Helper()
	for _, f := range facts {
		h.waitPrints(f.script, f.want)
	}
}

// listRecords returns the facts that come from the cluster state: services, secrets, configs and variables.
func (s specimen) listRecords() []specimenFact {
	services := "notes 1/1\nwiki_web 1/1\n"
	if s.has(sinceCheckpoints) {
		services = "blog_web 1/1\ncafe_db 1/1\nnotes 1/1\nshop_db 1/1\nwiki_web 1/1\n"
	} else if s.has(sinceComposeMode) {
		services = "blog_web 1/1\nnotes 1/1\nshop_db 1/1\nwiki_web 1/1\n"
	}

	facts := []specimenFact{
		{"shoal service ls --format '{{.Name}} {{.Replicas}}'", services},
		{"shoal exec notes.1 cat /run/secrets/secret", "secret of notes"},
		{"shoal exec notes.1 cat /config", "config of notes"},
		{"shoal exec wiki_web.1 cat /run/secrets/secret", "secret of wiki"},
		{"shoal exec wiki_web.1 cat /config", "config of wiki"},
		// The overlay network and the published port lead to a web server.
		{"shoal exec notes.1 sh -c 'printf up >/data/up' && shoal exec wiki_web.1 wget -qO- http://notes/up", "up"},
		{"shoal exec wiki_web.1 sh -c 'printf up >/data/up' && curl -fsm 3 http://127.0.0.1:8080/up", "up"},
	}
	if !s.has(sinceComposeMode) {
		return facts
	}

	password, greeting := "password of shop\r", "from the file"
	if s.has(sinceTrimmedSecrets) {
		password = "password of shop"
	}
	if s.has(sinceStoredVariables) {
		greeting = "from the swarm"
		facts = append(facts, specimenFact{"shoal env get -p shop GREETING", greeting + "\n"})
	}

	return append(facts, []specimenFact{
		{"shoal exec shop_db.1 cat /run/secrets/secret", "secret of shop"},
		{"shoal exec shop_db.1 cat /config", "config of shop"},
		{`shoal exec shop_db.1 sh -c 'printf %s "$PASSWORD"'`, password},
		{`shoal exec shop_db.1 sh -c 'printf %s "$GREETING"'`, greeting},
		{"shoal stack following blog | grep -oF -m 1 " + specimenGitURL, specimenGitURL + "\n"},
	}...)
}

// specimenFile is a file in a volume.
type specimenFile struct {
	fact specimenFact
	// since is the first release whose specimen has the file, and savedSince the first whose backup has it too.
	since, savedSince string
}

var specimenFiles = []specimenFile{
	{specimenFact{"shoal exec notes.1 cat /data/file", "data of notes"}, "0.1.0", sinceVolumeBackups},
	{specimenFact{"shoal exec notes.1 stat -c '%u:%g %a' /data/file", "70:71 640\n"}, "0.1.0", sinceVolumeBackups},
	{specimenFact{"shoal exec wiki_web.1 cat /data/file", "data of wiki"}, "0.1.0", sinceVolumeBackups},
	{specimenFact{"shoal exec blog_web.1 cat /data/file", "data of blog"}, sinceComposeMode, sinceComposeMode},
	{specimenFact{"shoal exec shop_db.1 cat /data/file", "data of shop"}, sinceComposeMode, sinceComposeMode},
	{specimenFact{"shoal exec shop_db.1 cat /uploads/file", "uploads of shop"}, sinceComposeMode, sinceComposeMode},
	{specimenFact{"shoal exec shop_db.1 cat /state/file", "state of shop"}, sinceComposeMode, sinceImageVolumes},
	{specimenFact{"shoal exec cafe_db.1 cat /data/file", "data of release 3"}, sinceCheckpoints, sinceCheckpoints},
}

// listFiles returns the facts about the files that are both in the data folder and in the backup.
func (s specimen) listFiles() (facts []specimenFact) {
	for _, f := range specimenFiles {
		if s.has(f.savedSince) {
			facts = append(facts, f.fact)
		}
	}
	return facts
}

// listFilesWithoutBackup returns the facts about the files that the release could not back up.
func (s specimen) listFilesWithoutBackup() (facts []specimenFact) {
	for _, f := range specimenFiles {
		if s.has(f.since) && !s.has(f.savedSince) {
			facts = append(facts, f.fact)
		}
	}
	return facts
}

// checkFirstDeploy deploys the unchanged project of shop. That replaces no task, unless today's rules give the stack
// another volume or password. Then the deploy is refused until a person allows it.
func (s specimen) checkFirstDeploy(h specimenHost) {
	if !s.has(sinceComposeMode) {
		return
	}

	const deploy = "cd shop && shoal deploy"
	const listTasks = "shoal stack ps --format '{{.ID}} {{.DesiredState}}' shop;"
	const listRecords = "shoal config ls -q | sort; shoal secret ls -q | sort"
	if s.has(sinceExternalNames) {
		tasks := h.run(listTasks)
		h.run(deploy)
		h.waitPrints(listTasks, tasks)
		return
	}

	before := h.run(listTasks + listRecords)
	refusal := h.run("cd shop && ! shoal deploy")
	h.waitPrints(listTasks+listRecords, before)

	allow := allowFlag.FindString(refusal)
	namesPassword := strings.Contains(refusal, "shop_password")
	if allow == "" || !strings.Contains(refusal, "uploads") || namesPassword == s.has(sinceTrimmedSecrets) {
		h.T.Fatalf("got the refusal\n%s\nwant the volume, the password if it changes, and the --allow to pass", refusal)
	}

	h.run(deploy + " " + allow)
	h.checkFacts([]specimenFact{
		{`shoal exec shop_db.1 sh -c 'printf %s "$PASSWORD"'`, "password of shop"},
		{"shoal exec shop_db.1 cat /data/file", "data of shop"},
		{"shoal exec shop_db.1 cat /state/file", "state of shop"},
	})
}

var allowFlag = regexp.MustCompile(`--allow[ =]\S+`)

// checkRestorePoints reads the data that a volume's restore has set aside. It then takes the stack cafe to its
// checkpoint, and to the data that its rollback has set aside. No backup holds any of these.
func (s specimen) checkRestorePoints(h specimenHost) {
	if s.has(sinceVolumeBackups) {
		const read = "shoal run --rm -v /bin/busybox:/bin/busybox:ro -v notes@1:/data:ro specimen:1 cat /data/file"
		h.run("shoal pull --quiet specimen:1") // otherwise the pull's progress is in the output
		h.waitPrints(read, "set aside")
	}
	if !s.has(sinceCheckpoints) {
		return
	}

	const describe = `shoal exec cafe_db.1 sh -c 'echo "$RELEASE, $(cat /data/file)"'`
	h.run("shoal stack rollback --with-data --yes --to 3 cafe")
	h.waitPrints(describe, "1, data of the checkpoint\n")

	want := "1, data of release 2\n"
	if s.has(sinceSetAsideCode) {
		want = "2, data of release 2\n"
	}

	h.run("shoal stack rollback --with-data --yes --to cafe_data@1 cafe")
	h.waitPrints(describe, want)
}
