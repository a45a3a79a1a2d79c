package volume_test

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
	"shoal.dev/shoal/test/e2e"
)

// TestAllMachinesLost runs the guestbook and WordPress on three machines under writers, and destroys them. One command
// brings both back onto one machine and, after that one's loss, onto three. With S3, WordPress has only a dump.
func TestAllMachinesLost(t *testing.T) {
	for _, kind := range []string{"sftp", "s3"} {
		t.Run(kind, func(t *testing.T) {
			d := newDisaster(t, kind)
			d.Expect(1, d.restoreCommand(4), "still answers", "--drill")
			if !d.hasOnlyDump {
				d.backUp()
				d.Run(d.restoreCommand(4)+" --drill", "with 4 of 4 services up", "It took")
				d.Run("shoal node ls", "node1") // the context is still production's
				d.OnMachine(4, "shoal uninstall --purge --force --yes")
			}

			d.loseAndRestore([]int{1, 2, 3}, []int{4})
			d.loseAndRestore([]int{4}, []int{5, 6, 7})
		})
	}
}

// placeHost is the SFTP server.
const placeHost = 8

type disaster struct {
	e2e.Laptop
	blog        *e2e.Author
	address     string
	hasOnlyDump bool

	mu     sync.Mutex
	signed []e2e.Post // the guestbook's confirmed entries
}

func newDisaster(t *testing.T, kind string) *disaster {
	tl := e2e.NewLabWith(t, lab.Options{Nodes: placeHost, Off: true})
	tl.NeedSoftware()

	d := &disaster{Laptop: tl.BootBare(placeHost), hasOnlyDump: kind == "s3"}
	d.address = "sftp:root@" + d.Host(placeHost).Addr + ":" + filepath.Join(d.Host(placeHost).Data, "repo")
	d.Run("cp key place-key")
	if kind == "s3" {
		d.address = serveS3(d.Laptop)
	}

	d.Run("shoal up" + targets(d.Laptop, 1, 2, 3))
	site := d.EnableEdge(1)
	d.Run("shoal secret create key place-key && shoal backup create --all --key-secret key offsite "+d.address,
		"Address:", "Password:", "Key:")
	d.Run(`set -e; shoal backup password offsite >password; cp -r "$ROOT/examples/guestbook" "$ROOT/examples/wordpress" .
		echo first | tee guestbook/db_password.txt wordpress/db_password.txt; echo root >wordpress/db_root_password.txt
		cd guestbook; SITE=` + e2e.CafeSite + ` shoal deploy`)
	if d.hasOnlyDump {
		d.WriteFile("wordpress/compose.override.yaml", []byte("volumes: {data: {labels: {shoal.backup: none}}}"))
	}

	d.Run("cd wordpress && SITE=" + e2e.EdgeSite + " shoal deploy -p blog")
	d.Run("shoal console serve --self-signed && shoal token create --role viewer ci >token")
	d.blog = e2e.StartAuthor(site)

	var signing sync.WaitGroup
	signing.Go(func() { d.keepSigning(t.Context()) })
	t.Cleanup(signing.Wait)

	if d.hasOnlyDump {
		d.CLI(1, "volume", "update", "blog_dump", "--before",
			"mariadb-dump -proot --single-transaction --databases wordpress -r /dump/wordpress.sql")
	}
	return d
}

// serveS3 starts SeaweedFS on the laptop, and returns a place's address there. Its key is in the file place-key.
func serveS3(lt e2e.Laptop) string {
	weed := filepath.Join(lt.Root, "bin/seaweedfs/bin/weed")
	if _, err := os.Stat(weed); err != nil {
		lt.T.Skipf("make bin/seaweedfs fetches an S3 server, with micromamba: %v", err)
	}

	lt.WriteFile("place-key", []byte("lab:lab-secret\n"))
	lt.WriteFile("s3/keys.json", []byte(`{"identities": [{"name": "lab", "actions": ["Admin", "Read", "List", "Write"],
		"credentials": [{"accessKey": "lab", "secretKey": "lab-secret"}]}]}`))
	server := lt.ShellCommand(lt.T.Context(), "cd s3 && exec "+weed+" server -dir=. -ip="+lab.ClientAddr+
		" -master.telemetry=false -volume.max=32 -s3 -s3.config=keys.json")
	lt.Check(server.Start())
	lt.T.Cleanup(func() { _ = server.Wait() })

	lt.WaitFor(2*time.Minute, "the S3 server answers", func(ctx context.Context) error {
		return lt.ShellCommand(ctx, "curl -s "+lab.ClientAddr+":8333").Run()
	})
	return "s3:http://" + lab.ClientAddr + ":8333/backups"
}

func targets(lt e2e.Laptop, hosts ...int) (list string) {
	for _, n := range hosts {
		list += " root@" + lt.Host(n).Addr
	}
	return list
}

func (d *disaster) restoreCommand(hosts ...int) string {
	return "shoal up --yes --password-file password --key-file place-key --restore " + d.address + targets(d.Laptop,
		hosts...)
}

func (d *disaster) keepSigning(ctx context.Context) {
	client, pace := lab.HTTPClient(lab.ClientNamespace, 5*time.Second), rate.NewLimiter(e2e.PostsPerSecond, 1)
	for n := 1; pace.Wait(ctx) == nil; n++ {
		text, addr := fmt.Sprint("entry-", n), net.JoinHostPort(d.Host(int(d.blog.Entry.Load())).Addr, "8080")
		resp, err := client.PostForm("http://"+addr, url.Values{"text": {text}})
		if err != nil {
			continue
		}

		_, _ = io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			d.mu.Lock()
			d.signed = append(d.signed, e2e.Post{Title: text, At: time.Now()})
			d.mu.Unlock()
		}
	}
}

// backUp stands in for the night, and returns when that began. Nobody asks for the records and images.
func (d *disaster) backUp() time.Time {
	d.blog.WaitForPosts()
	began, volumes := time.Now(), "cafe_data blog_html blog_dump"
	if !d.hasOnlyDump {
		volumes += " blog_data"
	}

	d.Run("for v in " + volumes + "; do shoal volume backup $v || exit; done")
	d.WaitSaved(int(d.blog.Entry.Load()))
	d.Run("shoal backup status", "records", "images", "volume cafe_data")
	return began
}

// identity returns what must be the same after a restore: the certificate, the tokens, the secrets and the history.
func (d *disaster) identity() string {
	resp, err := d.blog.Client.Head("https://" + e2e.EdgeSite + "/readme.html")
	d.Check(err)
	resp.Body.Close()

	return resp.TLS.PeerCertificates[0].SerialNumber.String() + "\n" +
		d.Run("set -e; shoal swarm join-token -q worker; shoal secret ls -q; shoal config ls -q; shoal token ls --format json")
}

var advisedCommand = regexp.MustCompile(`(?m)^    shoal volume .*`)

func (d *disaster) loseAndRestore(old, fresh []int) {
	before, saved := d.identity(), d.backUp()
	posts := d.blog.WaitForPosts()
	for _, n := range old {
		d.Check(d.Kill(d.T.Context(), n))
	}

	record := e2e.EdgeSite + " A " + d.Host(fresh[0]).Addr
	if d.hasOnlyDump {
		out := d.Expect(1, d.restoreCommand(fresh...), record, "waits for volume blog_data")
		advice := advisedCommand.FindAllString(out, 2)
		d.Run(advice[0] + " --yes")
		d.Run(d.restoreCommand(fresh...), "with 4 of 4 services up")

		node := "shoal --node " + strings.Fields(advice[1])[8]
		d.Run(advice[1] + " && " + node + " run --rm -v old-dump:/dump busybox cat /dump/wordpress.sql | " +
			"shoal exec -i blog_db.1 mariadb -proot && shoal volume forget --yes old-dump")
	} else {
		d.Run(d.restoreCommand(fresh...), record, "with 4 of 4 services up")
	}

	d.mu.Lock()
	entries := slices.Clone(d.signed)
	d.mu.Unlock()

	lostEntries := d.findLost(entries, saved, fresh[0], "cafe_db.1", "psql", "-U", "postgres", "-Atc",
		"select text from entries")
	lostPosts := d.findLost(posts, saved, fresh[0], "blog_db.1", "mariadb", "-proot", "-Ne",
		"select post_title from wordpress.wp_posts")
	d.T.Logf("lost since the backup: %d of %d entries, %d of %d posts", lostEntries, len(entries), lostPosts,
		len(posts))

	isLater := func(p e2e.Post) bool { return p.At.After(saved) }
	d.mu.Lock()
	d.signed = slices.DeleteFunc(d.signed, isLater)
	d.mu.Unlock()
	d.blog.Mu.Lock()
	d.blog.Confirmed = slices.DeleteFunc(d.blog.Confirmed, isLater)
	d.blog.Mu.Unlock()

	d.blog.EnterAt(fresh[0])
	d.blog.WaitForPosts()
	d.blog.CheckUpload()
	d.Run("curl -fsS -d text=back "+d.Host(fresh[0]).Addr+":8080 | grep back", "<li>back")
	if after := d.identity(); after != before {
		d.T.Errorf("after the restore:\n%s\nwant:\n%s", after, before)
	}
}

// findLost counts the rows that a query no longer lists. Each must have been confirmed after the backup began.
func (d *disaster) findLost(rows []e2e.Post, saved time.Time, via int, query ...string) (lost int) {
	stored := strings.Fields(d.CLI(via, append([]string{"exec"}, query...)...))
	for _, row := range rows {
		if slices.Contains(stored, row.Title) {
			continue
		}
		if row.At.Before(saved) {
			d.T.Fatalf("%s is lost, although it was confirmed %s before the backup", row.Title, saved.Sub(row.At))
		}
		lost++
	}

	if lost == len(rows) {
		d.T.Fatalf("%s has none of %d rows", query[0], len(rows))
	}
	return lost
}
