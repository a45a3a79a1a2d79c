package lab_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"shoal.dev/shoal/lab"
)

// TestAllMachinesLost runs the guestbook and WordPress on three machines under writers, and destroys them. One command
// brings both back onto one machine and, after that one's loss, onto three. With S3, WordPress has only a dump.
func TestAllMachinesLost(t *testing.T) {
	for _, kind := range []string{"sftp", "s3"} {
		t.Run(kind, func(t *testing.T) {
			d := newDisaster(t, kind)
			d.expect(1, d.restoreCommand(4), "still answers", "--drill")
			if !d.hasOnlyDump {
				d.backUp()
				d.run(d.restoreCommand(4)+" --drill", "with 4 of 4 services up", "It took")
				d.run("shoal node ls", "node1") // the context is still production's
				d.onMachine(4, "shoal uninstall --purge --force --yes")
			}

			d.loseAndRestore([]int{1, 2, 3}, []int{4})
			d.loseAndRestore([]int{4}, []int{5, 6, 7})
		})
	}
}

// placeHost is the SFTP server.
const placeHost = 8

type disaster struct {
	laptop
	blog        *author
	address     string
	hasOnlyDump bool

	mu     sync.Mutex
	signed []post // the guestbook's confirmed entries
}

func newDisaster(t *testing.T, kind string) *disaster {
	tl := newTestLabWith(t, lab.Options{Nodes: placeHost, Off: true})
	tl.needSoftware()

	d := &disaster{laptop: tl.bootBare(placeHost), hasOnlyDump: kind == "s3"}
	d.address = "sftp:root@" + d.Host(placeHost).Addr + ":" + filepath.Join(d.Host(placeHost).Data, "repo")
	d.run("cp key place-key")
	if kind == "s3" {
		d.address = d.serveS3()
	}

	d.run("shoal up" + d.targets(1, 2, 3))
	site := d.enableEdge(1)
	d.run("shoal secret create key place-key && shoal backup create --all --key-secret key offsite "+d.address,
		"Address:", "Password:", "Key:")
	d.run(`set -e; shoal backup password offsite >password; cp -r "$ROOT/examples/guestbook" "$ROOT/examples/wordpress" .
		echo first | tee guestbook/db_password.txt wordpress/db_password.txt; echo root >wordpress/db_root_password.txt
		cd guestbook; SITE=` + cafeSite + ` shoal deploy`)
	if d.hasOnlyDump {
		d.writeFile("wordpress/compose.override.yaml", []byte("volumes: {data: {labels: {shoal.backup: none}}}"))
	}

	d.run("cd wordpress && SITE=" + edgeSite + " shoal deploy -p blog")
	d.run("shoal console serve --self-signed && shoal token create --role viewer ci >token")
	d.blog = startAuthor(site)

	var signing sync.WaitGroup
	signing.Go(func() { d.keepSigning(t.Context()) })
	t.Cleanup(signing.Wait)

	if d.hasOnlyDump {
		d.shoal(1, "volume", "update", "blog_dump", "--before",
			"mariadb-dump -proot --single-transaction --databases wordpress -r /dump/wordpress.sql")
	}
	return d
}

// serveS3 starts SeaweedFS on the laptop, and returns a place's address there. Its key is in the file place-key.
func (lt laptop) serveS3() string {
	weed := filepath.Join(lt.Root, "bin/seaweedfs/bin/weed")
	if _, err := os.Stat(weed); err != nil {
		lt.t.Skipf("make bin/seaweedfs fetches an S3 server, with micromamba: %v", err)
	}

	lt.writeFile("place-key", []byte("lab:lab-secret\n"))
	lt.writeFile("s3/keys.json", []byte(`{"identities": [{"name": "lab", "actions": ["Admin", "Read", "List", "Write"],
		"credentials": [{"accessKey": "lab", "secretKey": "lab-secret"}]}]}`))
	server := lt.command(lt.t.Context(), "cd s3 && exec "+weed+" server -dir=. -ip="+lab.ClientAddr+
		" -master.telemetry=false -volume.max=32 -s3 -s3.config=keys.json")
	lt.check(server.Start())
	lt.t.Cleanup(func() { _ = server.Wait() })

	lt.waitFor(2*time.Minute, "the S3 server answers", func(ctx context.Context) error {
		return lt.command(ctx, "curl -s "+lab.ClientAddr+":8333").Run()
	})
	return "s3:http://" + lab.ClientAddr + ":8333/backups"
}

func (lt laptop) targets(hosts ...int) (list string) {
	for _, n := range hosts {
		list += " root@" + lt.Host(n).Addr
	}
	return list
}

func (d *disaster) restoreCommand(hosts ...int) string {
	return "shoal up --yes --password-file password --key-file place-key --restore " + d.address + d.targets(hosts...)
}

func (d *disaster) keepSigning(ctx context.Context) {
	client, pace := lab.HTTPClient(lab.ClientNamespace, 5*time.Second), rate.NewLimiter(postsPerSecond, 1)
	for n := 1; pace.Wait(ctx) == nil; n++ {
		text, addr := fmt.Sprint("entry-", n), net.JoinHostPort(d.Host(int(d.blog.entry.Load())).Addr, "8080")
		resp, err := client.PostForm("http://"+addr, url.Values{"text": {text}})
		if err != nil {
			continue
		}

		_, _ = io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			d.mu.Lock()
			d.signed = append(d.signed, post{title: text, at: time.Now()})
			d.mu.Unlock()
		}
	}
}

// backUp stands in for the night, and returns when that began. Nobody asks for the records and images.
func (d *disaster) backUp() time.Time {
	d.blog.waitForPosts()
	began, volumes := time.Now(), "cafe_data blog_html blog_dump"
	if !d.hasOnlyDump {
		volumes += " blog_data"
	}

	d.run("for v in " + volumes + "; do shoal volume backup $v || exit; done")
	d.waitSaved(int(d.blog.entry.Load()))
	d.run("shoal backup status", "records", "images", "volume cafe_data")
	return began
}

// waitSaved waits until each part that has a place is saved there as it is now.
func (tl *testLab) waitSaved(via int) {
	tl.t.Helper()
	unsaved := regexp.MustCompile(`"Place":"\w+",("SavedAt":"[^"]+",)?"Risk"|being saved|"Risk":"no backup"`)
	tl.waitFor(3*time.Minute, "everything is saved", func(context.Context) error {
		if code, body := tl.callAPI(via, http.MethodGet, "/shoal/v1/backup-status", ""); code != http.StatusOK ||
			unsaved.MatchString(body) {
			return fmt.Errorf("status %d: %s", code, body)
		}
		return nil
	})
}

// identity returns what must be the same after a restore: the certificate, the tokens, the secrets and the history.
func (d *disaster) identity() string {
	resp, err := d.blog.client.Head("https://" + edgeSite + "/readme.html")
	d.check(err)
	resp.Body.Close()

	return resp.TLS.PeerCertificates[0].SerialNumber.String() + "\n" +
		d.run("set -e; shoal swarm join-token -q worker; shoal secret ls -q; shoal config ls -q; shoal token ls --format json")
}

var advisedCommand = regexp.MustCompile(`(?m)^    shoal volume .*`)

func (d *disaster) loseAndRestore(old, fresh []int) {
	before, saved := d.identity(), d.backUp()
	posts := d.blog.waitForPosts()
	for _, n := range old {
		d.check(d.Kill(d.t.Context(), n))
	}

	record := edgeSite + " A " + d.Host(fresh[0]).Addr
	if d.hasOnlyDump {
		out := d.expect(1, d.restoreCommand(fresh...), record, "waits for volume blog_data")
		advice := advisedCommand.FindAllString(out, 2)
		d.run(advice[0] + " --yes")
		d.run(d.restoreCommand(fresh...), "with 4 of 4 services up")

		node := "shoal --node " + strings.Fields(advice[1])[8]
		d.run(advice[1] + " && " + node + " run --rm -v old-dump:/dump busybox cat /dump/wordpress.sql | " +
			"shoal exec -i blog_db.1 mariadb -proot && shoal volume forget --yes old-dump")
	} else {
		d.run(d.restoreCommand(fresh...), record, "with 4 of 4 services up")
	}

	d.mu.Lock()
	entries := slices.Clone(d.signed)
	d.mu.Unlock()

	lostEntries := d.findLost(entries, saved, fresh[0], "cafe_db.1", "psql", "-U", "postgres", "-Atc",
		"select text from entries")
	lostPosts := d.findLost(posts, saved, fresh[0], "blog_db.1", "mariadb", "-proot", "-Ne",
		"select post_title from wordpress.wp_posts")
	d.t.Logf("lost since the backup: %d of %d entries, %d of %d posts", lostEntries, len(entries), lostPosts, len(posts))

	isLater := func(p post) bool { return p.at.After(saved) }
	d.mu.Lock()
	d.signed = slices.DeleteFunc(d.signed, isLater)
	d.mu.Unlock()
	d.blog.mu.Lock()
	d.blog.confirmed = slices.DeleteFunc(d.blog.confirmed, isLater)
	d.blog.mu.Unlock()

	d.blog.enterAt(fresh[0])
	d.blog.waitForPosts()
	d.blog.checkUpload()
	d.run("curl -fsS -d text=back "+d.Host(fresh[0]).Addr+":8080 | grep back", "<li>back")
	if after := d.identity(); after != before {
		d.t.Errorf("after the restore:\n%s\nwant:\n%s", after, before)
	}
}

// findLost counts the rows that a query no longer lists. Each must have been confirmed after the backup began.
func (d *disaster) findLost(rows []post, saved time.Time, via int, query ...string) (lost int) {
	stored := strings.Fields(d.shoal(via, append([]string{"exec"}, query...)...))
	for _, row := range rows {
		if slices.Contains(stored, row.title) {
			continue
		}
		if row.at.Before(saved) {
			d.t.Fatalf("%s is lost, although it was confirmed %s before the backup", row.title, saved.Sub(row.at))
		}
		lost++
	}

	if lost == len(rows) {
		d.t.Fatalf("%s has none of %d rows", query[0], len(rows))
	}
	return lost
}
