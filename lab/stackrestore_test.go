package lab_test

import (
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/need"
)

// newRestoreLab returns a laptop with the client and a repository's password. Host 1 is a swarm.
func newRestoreLab(t *testing.T, hosts int) laptop {
	need.Programs(t, "restic")
	lt := laptop{newTestLab(t, hosts)}
	lt.needSoftware()

	lt.writeFile("password", []byte("open sesame\n"))
	lt.run(`ln -sf "$ROOT/bin/shoal" .`)
	lt.shoal(1, "swarm", "init", "--advertise-addr", lt.Host(1).Addr)
	return lt
}

// TestGuestbookComesBackFromItsBackup restores the guestbook after a migration that loses its entries: first only the
// volume, then the stack, then the stack after its removal, and at last on a machine that has never had its image.
func TestGuestbookComesBackFromItsBackup(t *testing.T) {
	lt := newRestoreLab(t, 2)
	lt.run(`cp -r "$ROOT/examples/guestbook" .`)

	shoal := "cd guestbook && export DOCKER_HOST=unix://" + lt.Host(1).Socket + " && shoal "
	visit := "curl -fsS --retry 20 --retry-delay 1 --retry-all-errors " + lt.Host(1).Addr + ":8080"
	wantBackedUpEntries := func() {
		t.Helper()
		if page := lt.run(visit, "<li>early"); strings.Contains(page, "<li>late") {
			t.Error("the page has an entry from after the backup")
		}
		lt.run(shoal+"status", ": live")
	}

	lt.createDiary(1, 1, "")
	lt.run(shoal + "deploy")
	lt.run(visit + " -d text=early")
	lt.waitRunning(1, "diary", 1, time.Minute)
	bystander := lt.shoal(1, "service", "ps", "-q", "diary")

	lt.run(shoal + "backup create --all --keep all --password-file ../password far $HOME/place")
	lt.waitSaved(1)
	at := " --at " + time.Now().Format(time.RFC3339)
	lt.run(visit + " -d text=late")

	lt.writeFile("guestbook/migrations/999.sql", []byte("alter table entries drop text, add text text default 'lost';"))
	lt.run(shoal + "deploy")
	lt.run(visit, "<li>lost")

	lt.run(shoal+"volume restore --yes cafe_data"+at, "WARNING: the backup has the migrations of revision 1")
	lt.expect(1, shoal+"status", "revision 2: not migrated")
	lt.run(shoal+"deploy", "Revision 2 is live")
	lt.run(visit, "<li>lost")

	lt.run(shoal+"stack history", "shoal stack restore")
	lt.expect(1, shoal+"stack restore"+at, "goes back to revision 1", "[y/N]")
	lt.run(shoal+"stack restore --dry-run"+at, "goes back to revision 1")
	lt.run(visit, "<li>lost")
	lt.run(shoal+"stack restore --yes"+at, "cafe_data@2")
	wantBackedUpEntries()

	lt.run(shoal + "compose down --volumes --yes && shoal env rm --all --yes")
	lt.run(shoal+"stack restore --yes cafe"+at, "goes back to revision 1")
	wantBackedUpEntries()

	// The generated password is back too, or this deploy would lock the site out of its database.
	lt.run("rm guestbook/migrations/999.sql && " + shoal + "deploy")
	wantBackedUpEntries()

	if tasks := lt.shoal(1, "service", "ps", "-q", "diary"); tasks != bystander {
		t.Errorf("the other service has the tasks %q, want %q", tasks, bystander)
	}

	lt.run(shoal + "compose down --volumes --yes")
	lt.waitSaved(1)
	lt.check(lt.Kill(t.Context(), 1))

	onSecond := strings.NewReplacer(lt.Host(1).Socket, lt.Host(2).Socket, lt.Host(1).Addr, lt.Host(2).Addr)
	shoal, visit = onSecond.Replace(shoal), onSecond.Replace(visit)
	lt.run(shoal + "swarm restore --yes --place $HOME/place --password-file ../password --advertise-addr " +
		lt.Host(2).Addr)
	lt.run(shoal+"stack restore --yes cafe"+at, "cafe_data on node2")
	wantBackedUpEntries()
}

// TestWordPressComesBackFromItsDump follows the disaster guide for a removed stack whose database has only a dump.
func TestWordPressComesBackFromItsDump(t *testing.T) {
	lt := newRestoreLab(t, 1)
	lt.run(`cp -r "$ROOT/examples/wordpress" blog &&
		echo first >blog/db_password.txt && echo root >blog/db_root_password.txt`)
	lt.writeFile("blog/compose.override.yaml", []byte(`volumes:
  html: {labels: {shoal.backup: far}}
  dump:
    labels:
      shoal.backup: far
      shoal.before: mariadb-dump -proot --single-transaction --databases wordpress -r /dump/wordpress.sql
`))

	shoal := "cd blog && export SITE=" + edgeSite + " DOCKER_HOST=unix://" + lt.Host(1).Socket + " && shoal "
	query := shoal + "exec blog_db.1 mariadb -proot wordpress -e "
	lt.run(shoal + "backup create --keep all --password-file ../password far $HOME/place && shoal deploy")
	lt.run(query + `"create table notes as select 'saved' as text" && shoal exec blog_web.1 touch /var/www/html/upload`)
	lt.run(shoal + "volume backup blog_dump && shoal volume backup blog_html && shoal swarm backup --to far")
	lt.run(shoal + "compose down --volumes --yes")

	lt.expect(1, shoal+"stack restore --yes blog", "--empty-volume blog_data")
	lt.run(shoal+"stack restore --yes --empty-volume blog_data blog", "load the dump")
	lt.expect(1, shoal+"backup status --format json", "restored dump")

	lt.run(shoal + "compose -p blog stop web && shoal exec blog_db.1 sh -c 'mariadb -proot </dump/wordpress.sql'")
	lt.run(shoal + "compose -p blog start web && shoal volume backup blog_dump")
	lt.run(query+"'select text from notes' && shoal exec blog_web.1 ls /var/www/html/upload", "saved")
}
