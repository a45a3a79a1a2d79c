package upgrade_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/test/e2e"
)

const movingGuide = "../../../docs/guides/moving.md"

// The arguments with which curl reaches the guestbook.
const (
	guestbookAtPort  = "198.18.0.1:8080"
	guestbookAtProxy = "-H 'Host: www.example.test' 198.18.0.1"
)

// failInProject is InProject for a block that must fail. Like a user's shell, it goes on after a command has failed.
func failInProject(s *e2e.DockerServer, block string, words ...string) {
	s.T.Helper()
	s.Expect(1, "ssh "+s.PrepareScript("set +e\n"+block), words...)
}

// confirm is InProject on a terminal, for a script that asks one question.
func confirm(s *e2e.DockerServer, script string, words ...string) {
	s.T.Helper()
	s.Run("echo y | ssh -tt "+s.PrepareScript(script), words...)
}

// createLayout runs a script of testdata/platforms, and then the guestbook's migration.
func createLayout(s *e2e.DockerServer, platform string) {
	script, err := os.ReadFile(filepath.Join("testdata/platforms", platform+".sh"))
	s.Check(err)
	s.InProject(fmt.Sprintf("TRAEFIK=%q\n%s", e2e.NeedCondaProgram(s.TestLab, "traefik", "traefik"), script))
	await(s.Laptop, "the migration has run", "docker1 exec $(docker1 ps -qf name=cafe-web) python migrate.py")
}

// signGuestbook adds an entry, and fails unless the page then has every entry so far.
func signGuestbook(s *e2e.DockerServer, site string) {
	s.T.Helper()
	await(s.Laptop, "the guestbook answers", "curl -fsSm5 "+site)

	s.Entries++
	var all []string
	for n := 1; n <= s.Entries; n++ {
		all = append(all, fmt.Sprintf("<li>guest%d</li>", n))
	}

	s.Run(fmt.Sprintf("curl -fsSm30 -d text=guest%d %s | grep '<li>'", s.Entries, site), all...)
}

// checkRunsNothing fails if a client's daemon has a running container.
func checkRunsNothing(s *e2e.DockerServer, client string) {
	s.T.Helper()
	if got := s.Run(client + " ps --format '{{.Names}}'"); got != "" {
		s.T.Errorf("%s runs %q, want nothing", client, got)
	}
}

// TestMoveFromCompose follows the guide with a project that Compose 5 has built and started, and then goes back.
func TestMoveFromCompose(t *testing.T) {
	blocks := e2e.ReadBlocks(t, movingGuide, "Migrate a Compose project")
	s := e2e.NewDockerServer(t)
	s.InProject(`docker swarm leave --force
		echo COMPOSE_PROJECT_NAME=blog >.env && echo secret >db_password.txt
		sed -i 's/replicas: 2/replicas: 1/' compose.yaml
		docker compose up --wait`)
	signGuestbook(s, guestbookAtPort)

	install, takeover, _ := strings.Cut(blocks[0], "\n")
	s.Run(strings.Replace(install, "node1", s.Host(1).Addr, 1))
	confirm(s, takeover, "Running in Shoal")
	signGuestbook(s, guestbookAtPort)
	checkRunsNothing(s, "docker1")

	const listContainers = "shoal inspect -f '{{.Name}} {{.State.StartedAt}}' blog-db-1 blog-web-1"
	before := s.Run(listContainers)
	s.InProject(blocks[1])
	if after := s.Run(listContainers); after != before {
		t.Errorf("after compose up, the containers are\n%s\nwant\n%s", after, before)
	}

	// The undo must also bring the built image back into Docker's store.
	s.Run("docker1 system prune -af && shoal takeover --undo --yes --project blog")
	signGuestbook(s, guestbookAtPort)
	checkRunsNothing(s, "shoal")
}

// TestMoveFromDokploy follows the guide from Dokploy's layout to a stack behind the edge.
func TestMoveFromDokploy(t *testing.T) {
	blocks := e2e.ReadBlocks(t, movingGuide, "Migrate from Dokploy")
	takeover, composeFile, replace := blocks[0], blocks[1], blocks[2]
	const visitWiki = "curl -fsSm5 -H 'Host: wiki.example.test' 198.18.0.1"

	s := e2e.NewDockerServer(t)
	createLayout(s, "dokploy")
	signGuestbook(s, guestbookAtProxy)
	await(s.Laptop, "Traefik has read the labels in Docker", visitWiki)

	s.Run("shoal up root@198.18.0.1")
	confirm(s, takeover, "Running in Shoal")
	signGuestbook(s, guestbookAtProxy)
	await(s.Laptop, "Traefik has read the labels in Shoal", visitWiki)
	checkRunsNothing(s, "docker1")

	s.Check(os.WriteFile(filepath.Join(s.Project, "compose.yaml"), []byte(composeFile), 0o644))

	// The old services must outlive a build that fails.
	s.InProject("mv Dockerfile Dockerfile.away")
	failInProject(s, replace, "Dockerfile")
	signGuestbook(s, guestbookAtProxy)

	s.InProject("mv Dockerfile.away Dockerfile")
	s.InProject(replace, "is live")
	signGuestbook(s, guestbookAtProxy)

	s.InProject(`echo 'services: {cafe-web-x1y2z3: {deploy: {labels: {shoal.http: "http://www.example.test=8000"}}}}' \
		>compose.override.yaml && shoal deploy && shoal rm -f dokploy-traefik`)
	s.EnableEdge(1)
	signGuestbook(s, guestbookAtProxy)
}

// TestMoveFromKamal follows the guide on Kamal's layout, whose proxy knows the application by its container's ID.
func TestMoveFromKamal(t *testing.T) {
	takeover := e2e.ReadBlocks(t, movingGuide, "Migrate from Kamal")[0]
	s := e2e.NewDockerServer(t)
	s.Run("docker1 swarm leave --force")
	createLayout(s, "kamal")
	signGuestbook(s, guestbookAtProxy)

	s.Run("shoal up root@198.18.0.1")
	confirm(s, takeover, "Running in Shoal")
	signGuestbook(s, guestbookAtProxy)
	checkRunsNothing(s, "docker1")

	s.Run("shoal takeover --undo --yes --container kamal-proxy")
	signGuestbook(s, guestbookAtProxy)
	checkRunsNothing(s, "shoal")
}

// TestLeaveForCompose follows the guide with a stack whose variables and password only the swarm knows.
func TestLeaveForCompose(t *testing.T) {
	blocks := e2e.ReadBlocks(t, movingGuide, "Stop using Shoal and go back to Docker Compose")
	saveValues, move := blocks[0], blocks[1]

	s := e2e.NewDockerServer(t)
	s.Run("docker1 swarm leave --force && shoal up root@198.18.0.1")
	s.OnMachine(1, `sed -i '1s/{/{"firewall": "manage",/' /etc/shoal/daemon.json && systemctl reload shoal`)
	s.WriteFile("value", []byte("it's \"$HOME\" ${A} # \\n\nand a line that ends with \\"))
	s.InProject(`echo 'services: {web: {env_file: web.env, environment: {ODD: "${ODD}", URL: "${URL}"}}}' \
			>compose.override.yaml
		printf 'HOST=old\nURL=https://${HOST}/\n' >.env && echo WORKERS=4 >web.env
		shoal env import .env && shoal env import web.env && rm web.env && printf HOST=stale >.env
		shoal env set --no-deploy HOST=new && shoal env set --no-deploy --stdin ODD <` + e2e.LaptopDir(s.Lab) + `/value
		shoal deploy && shoal stack protect cafe`)
	signGuestbook(s, guestbookAtPort)

	const printValues = " compose exec -T web sh -c 'printenv ODD URL WORKERS && cat /run/secrets/db_password'"
	want := s.InProject("shoal"+printValues, `"$HOME" ${A}`, "https://new/")

	s.InProject(saveValues)
	s.InProject(strings.Replace(saveValues, "file=.env", "file=web.env", 1))

	// A mistyped volume, or the wrong node, must not give Compose an empty database.
	failInProject(s, strings.Replace(move, "cafe_data", "cafe_date", 1), "cafe_date")
	checkRunsNothing(s, "docker1")

	// The stack is gone, so a second attempt cannot read the password. It must keep the file.
	failInProject(s, saveValues)

	s.InProject("set +e\n" + move)
	signGuestbook(s, guestbookAtPort)
	checkRunsNothing(s, "shoal")
	if got := s.InProject("docker" + printValues); got != want {
		t.Errorf("under Compose, the values are\n%s\nwant\n%s", got, want)
	}

	// A second copy would mix Shoal's old files with the database's new ones.
	failInProject(s, move, "PG_VERSION")

	s.InProject("shoal uninstall --force --purge --yes && docker compose restart")
	signGuestbook(s, guestbookAtPort)
}
