package upgrade_test

import (
	"cmp"
	"context"
	"crypto/rand"
	_ "embed"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

var (
	//go:embed testdata/takeoverblog.yaml
	takeoverBlog []byte
	//go:embed testdata/takeovertraefik.yaml
	takeoverTraefik []byte
)

// dockerBlog is WordPress and MariaDB behind Traefik, as stacks of a Docker swarm that has Shoal beside it. A plain
// container on the worker shares their network.
type dockerBlog struct {
	e2e.Laptop
	author *e2e.Author
	// deploy is the user's command for both stacks, with CLIENT in place of the program.
	deploy string
	// secrets holds the passwords, and how they look in JSON.
	secrets []string
}

// TestTakeoverOfWordPress loses none of a writer's confirmed posts in a takeover that fails, one that works, and its
// undo. SHOAL_TRAEFIK names a release of Traefik to run instead of bin/clients/traefik, which has only its provider.
func TestTakeoverOfWordPress(t *testing.T) {
	b := newDockerBlog(t)

	// It fails where /var/lib/docker is Shoal's data. The others take posts there meanwhile.
	b.OnMachine(1, "touch /var/lib/docker/mark")
	b.Run(`docker1 service create -q --name picky --endpoint-mode dnsrr --network proxy --stop-signal KILL \
		--constraint node.role==manager --mount type=bind,readonly,src=/var/lib/docker,dst=/data \
		busybox sh -c 'ls /data/mark && sleep 1000'`)
	b.measure("failed takeover", "docker1", func() {
		b.Expect(1, "shoal takeover --yes --timeout 50s blog", "picky", "Going back to Docker")
	})
	b.Run("docker1 service rm picky")

	b.measure("takeover", "shoal", func() { b.Run("shoal takeover --yes blog", "Running in Shoal") })
	checkVolumes := b.watchDockersVolumes()
	b.checkDeployReplacesNothing()
	b.measure("deploy", "shoal", func() {})
	b.checkSecretsAreInNoFile()
	checkVolumes()

	b.measure("undo", "docker1", func() { b.Run("shoal takeover --undo --yes traefik") })
	b.checkSecretsAreInNoFile()
}

func newDockerBlog(t *testing.T) *dockerBlog {
	tl := e2e.NewLabWith(t, lab.Options{Nodes: 2, Off: true})
	tl.NeedSoftware()
	traefik := cmp.Or(os.Getenv("SHOAL_TRAEFIK"), filepath.Join(tl.Root, "bin", "clients", "traefik"))
	if _, err := os.Stat(traefik); err != nil {
		need.Missing(t, "no Traefik: run make clients: %v", err)
	}

	b := &dockerBlog{Laptop: tl.BootWithoutIPv6(2, 1)}
	t.Cleanup(b.explainFailure)
	b.deploy = "TRAEFIK=" + traefik + " CLIENT stack deploy -c blog/traefik.yaml traefik && " +
		"CLIENT stack deploy -c blog/compose.yaml blog"
	b.WriteFile("blog/compose.yaml", takeoverBlog)
	b.WriteFile("blog/traefik.yaml", takeoverTraefik)
	for _, name := range []string{"db_password", "db_root_password"} {
		secret := rand.Text()
		b.WriteFile("blog/"+name, []byte(secret))
		b.secrets = append(b.secrets, secret, base64.StdEncoding.EncodeToString([]byte(secret)))
	}

	b.WriteFile("blog/secrets", []byte(strings.Join(b.secrets, "\n")))
	b.Run("docker1 network create -d overlay --attachable proxy")
	b.Run(strings.ReplaceAll(b.deploy, "CLIENT", "docker1"))
	b.Run("shoal up root@198.18.0.1 root@198.18.0.2")
	await(b.Laptop, "the database is up", "docker1 service ls | grep 'blog_db .* 1/1'")
	await(b.Laptop, "Traefik listens", "curl -sm5 198.18.0.1")
	b.Run("docker2 run -d --name plain --network proxy --stop-signal KILL busybox sleep 10000")

	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return lab.Dial(ctx, lab.ClientNamespace, network, b.Host(1).Addr+":80")
	}

	b.author = &e2e.Author{Site: e2e.EdgeLab{TestLab: tl}}
	b.author.StartPosting(&http.Transport{DialTLSContext: dial}) // the site has no TLS
	return b
}

func (b *dockerBlog) explainFailure() {
	if b.T.Failed() {
		const script = `for client in docker1 shoal; do for name in $($client service ls -q); do
			$client service ps --no-trunc $name; timeout 5 $client service logs --tail 10 $name; done; done`
		out, _ := b.ShellCommand(context.Background(), script).CombinedOutput()
		b.T.Logf("%s", out)
	}
}

// measure does something after which a client's swarm must run the site, with the upload and every confirmed post.
func (b *dockerBlog) measure(event, client string, do func()) {
	b.T.Helper()
	b.author.WaitForPosts()
	begin := time.Now()
	do()

	confirmed := b.author.WaitForPosts()
	exec := "shoal exec blog_db.1"
	if client != "shoal" {
		exec = `n=$(docker1 service ps -f desired-state=running --format '{{.Node}}' blog_db | tr -d a-z) &&
			docker$n exec $(docker$n ps -qf name=blog_db)`
	}

	b.Run(exec + ` sh -c 'mariadb -p$(cat /run/secrets/db_root_password) wordpress \
		-Ne "select post_title from wp_posts"' >titles`)
	titles, err := os.ReadFile(filepath.Join(e2e.LaptopDir(b.Lab), "titles"))
	b.Check(err)

	stored := strings.Fields(string(titles))
	for _, p := range confirmed {
		if !slices.Contains(stored, p.Title) {
			b.T.Fatalf("the %s has lost %s, which was confirmed at %s", event, p.Title, p.At.Format(time.StampMilli))
		}
	}

	plain := map[string]string{"shoal": "shoal --node node2", "docker1": "docker2"}[client] + " exec plain "
	b.Run(plain + "timeout 10 wget -qO/dev/null blog_web/readme.html")

	b.author.CheckUpload()
	b.T.Logf("%s: took %s; none of %d posts lost; the longest pause was %s", event,
		time.Since(begin).Round(time.Second), len(confirmed), e2e.LongestPause(confirmed, begin))
}

// watchDockersVolumes returns a check that nothing in Docker's volumes has changed since its last container ended.
func (b *dockerBlog) watchDockersVolumes() (check func()) {
	stopped := b.Run(`for docker in docker1 docker2; do
		$docker events --since 0 --until 0s -f event=die -f label=com.docker.stack.namespace=blog \
			--format '{{.TimeNano}}'
		done | sort -n | tail -n1 | sed -E 's/.{9}$/.&/' | grep .`)

	return func() {
		for _, volume := range []string{"blog_data", "blog_html"} {
			b.Run(fmt.Sprintf(`changed=$(find %s/node*/docker/data/volumes/%s -newerct @%s) &&
				echo "$changed" && test -z "$changed"`, b.Dir(), volume, stopped))
		}
	}
}

func (b *dockerBlog) checkDeployReplacesNothing() {
	const list = "shoal service ps -q -f _up-to-date=true -f desired-state=running $(shoal service ls -q) | sort"
	before := b.Run(list)
	for _, client := range []string{"shoal", "$ROOT/bin/docker/usr/bin/docker -H unix://" + b.Host(1).Socket} {
		b.Run(strings.ReplaceAll(b.deploy, "CLIENT", client))
		if after := b.Run(list); len(strings.Fields(after)) != 3 || after != before {
			b.T.Errorf("after a deploy with %s, the tasks are %q, want %q", client, after, before)
		}
	}
}

// checkSecretsAreInNoFile searches the laptop and both machines' disks, with the data and logs of all daemons. The
// tasks have their secrets in memory, below /run.
func (b *dockerBlog) checkSecretsAreInNoFile() {
	found := strings.Fields(b.Run("grep -rlsF -D skip -f blog/secrets " + b.Dir() + " | sort"))
	dir := filepath.Join(e2e.LaptopDir(b.Lab), "blog")
	if want := []string{dir + "/db_password", dir + "/db_root_password", dir + "/secrets"}; !slices.Equal(found, want) {
		b.T.Errorf("the secrets are in %q, want only the test's own %q", found, want)
	}
}
