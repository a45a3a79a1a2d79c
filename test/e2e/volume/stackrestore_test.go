package volume_test

import (
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// newRestoreLab returns a laptop with the client and a repository's password. Host 1 is a swarm.
func newRestoreLab(t *testing.T, hosts int) e2e.Laptop {
	need.Programs(t, "restic")
	lt := e2e.Laptop{TestLab: e2e.NewLab(t, hosts)}
	lt.NeedSoftware()

	lt.WriteFile("password", []byte("open sesame\n"))
	lt.Run(`ln -sf "$ROOT/bin/shoal" .`)
	lt.CLI(1, "swarm", "init", "--advertise-addr", lt.Host(1).Addr)
	return lt
}

// TestGuestbookComesBackFromItsBackup restores the guestbook after a migration that loses its entries: first only the
// volume, then the stack, then the stack after its removal, and at last on a machine that has never had its image.
func TestGuestbookComesBackFromItsBackup(t *testing.T) {
	lt := newRestoreLab(t, 2)
	lt.Run(`cp -r "$ROOT/examples/guestbook" .`)

	shoal := "cd guestbook && export DOCKER_HOST=unix://" + lt.Host(1).Socket + " && shoal "
	visit := "curl -fsS --retry 20 --retry-delay 1 --retry-all-errors " + lt.Host(1).Addr + ":8080"
	wantBackedUpEntries := func() {
		t.Helper()
		if page := lt.Run(visit, "<li>early"); strings.Contains(page, "<li>late") {
			t.Error("the page has an entry from after the backup")
		}
		lt.Run(shoal+"status", ": live")
	}

	createDiary(lt, 1, 1, "")
	lt.Run(shoal + "deploy")
	lt.Run(visit + " -d text=early")
	lt.WaitRunning(1, "diary", 1, time.Minute)
	bystander := lt.CLI(1, "service", "ps", "-q", "diary")

	lt.Run(shoal + "backup create --all --keep all --password-file ../password far $HOME/place")
	lt.WaitSaved(1)
	at := " --at " + time.Now().Format(time.RFC3339)
	lt.Run(visit + " -d text=late")

	lt.WriteFile("guestbook/migrations/999.sql", []byte("alter table entries drop text, add text text default 'lost';"))
	lt.Run(shoal + "deploy")
	lt.Run(visit, "<li>lost")

	lt.Run(shoal+"volume restore --yes cafe_data"+at, "WARNING: the backup has the migrations of revision 1")
	lt.Expect(1, shoal+"status", "revision 2: not migrated")
	lt.Run(shoal+"deploy", "Revision 2 is live")
	lt.Run(visit, "<li>lost")

	lt.Run(shoal+"stack history", "shoal stack restore")
	lt.Expect(1, shoal+"stack restore"+at, "goes back to revision 1", "[y/N]")
	lt.Run(shoal+"stack restore --dry-run"+at, "goes back to revision 1")
	lt.Run(visit, "<li>lost")
	lt.Run(shoal+"stack restore --yes"+at, "cafe_data@2")
	wantBackedUpEntries()

	lt.Run(shoal + "compose down --volumes --yes && shoal env rm --all --yes")
	lt.Run(shoal+"stack restore --yes cafe"+at, "goes back to revision 1")
	wantBackedUpEntries()

	// The generated password is back too, or this deploy would lock the site out of its database.
	lt.Run("rm guestbook/migrations/999.sql && " + shoal + "deploy")
	wantBackedUpEntries()

	if tasks := lt.CLI(1, "service", "ps", "-q", "diary"); tasks != bystander {
		t.Errorf("the other service has the tasks %q, want %q", tasks, bystander)
	}

	lt.Run(shoal + "compose down --volumes --yes")
	lt.WaitSaved(1)
	lt.Check(lt.Kill(t.Context(), 1))

	onSecond := strings.NewReplacer(lt.Host(1).Socket, lt.Host(2).Socket, lt.Host(1).Addr, lt.Host(2).Addr)
	shoal, visit = onSecond.Replace(shoal), onSecond.Replace(visit)
	lt.Run(shoal + "swarm restore --yes --place $HOME/place --password-file ../password --advertise-addr " +
		lt.Host(2).Addr)
	lt.Run(shoal+"stack restore --yes cafe"+at, "cafe_data on node2")
	wantBackedUpEntries()
}

// TestWordPressComesBackFromItsDump follows the disaster guide for a removed stack whose database has only a dump.
func TestWordPressComesBackFromItsDump(t *testing.T) {
	lt := newRestoreLab(t, 1)
	lt.Run(`cp -r "$ROOT/examples/wordpress" blog &&
		echo first >blog/db_password.txt && echo root >blog/db_root_password.txt`)
	lt.WriteFile("blog/compose.override.yaml", []byte(`volumes:
  html: {labels: {shoal.backup: far}}
  dump:
    labels:
      shoal.backup: far
      shoal.before: mariadb-dump -proot --single-transaction --databases wordpress -r /dump/wordpress.sql
`))

	shoal := "cd blog && export SITE=" + e2e.EdgeSite + " DOCKER_HOST=unix://" + lt.Host(1).Socket + " && shoal "
	query := shoal + "exec blog_db.1 mariadb -proot wordpress -e "
	lt.Run(shoal + "backup create --keep all --password-file ../password far $HOME/place && shoal deploy")
	lt.Run(query + `"create table notes as select 'saved' as text" && shoal exec blog_web.1 touch /var/www/html/upload`)
	lt.Run(shoal + "volume backup blog_dump && shoal volume backup blog_html && shoal swarm backup --to far")
	lt.Run(shoal + "compose down --volumes --yes")

	lt.Expect(1, shoal+"stack restore --yes blog", "--empty-volume blog_data")
	lt.Run(shoal+"stack restore --yes --empty-volume blog_data blog", "load the dump")
	lt.Expect(1, shoal+"backup status --format json", "restored dump")

	lt.Run(shoal + "compose -p blog stop web && shoal exec blog_db.1 sh -c 'mariadb -proot </dump/wordpress.sql'")
	lt.Run(shoal + "compose -p blog start web && shoal volume backup blog_dump")
	lt.Run(query+"'select text from notes' && shoal exec blog_web.1 ls /var/www/html/upload", "saved")
}
