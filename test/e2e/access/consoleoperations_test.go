package access_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/test/e2e"
)

// diaryStack is a site that lists the rows of a PostgreSQL table. Its pre_start hook adds a row each time it runs.
const diaryStack = `services:
  web:
    image: python:3.11
    command:
      - python3
      - -c
      - |
        import http.server, os, psycopg
        class Diary(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                with psycopg.connect() as db:
                    rows = [text for text, in db.execute("select text from entries order by id")]
                self.send_response(200)
                self.end_headers()
                self.wfile.write((os.environ["TITLE"] + ": " + " ".join(rows)).encode())
        http.server.ThreadingHTTPServer(("", 8000), Diary).serve_forever()
    init: true
    ports: ["8080:8000"]
    environment: {TITLE: first, PGHOST: db, PGUSER: postgres, PGPASSWORD: "${DB_PASSWORD:?}"}
    depends_on:
      db: {condition: service_healthy}
    pre_start:
      - image: postgres:15
        command:
          - psql
          - -c
          - create table if not exists entries (id serial, text text); insert into entries (text) values ('hook')
    deploy:
      update_config: {order: stop-first, monitor: 1s}
  db:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: "${DB_PASSWORD:?}"}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -h 127.0.0.1, start_period: 2m, start_interval: 500ms}
    deploy:
      update_config: {monitor: 1s}
volumes:
  data:
`

// diaryStory is one person who runs diaryStack from the console.
type diaryStory struct {
	*browser.Page
	tl  *e2e.TestLab
	url string // of the site, as the console links it
}

// TestTheConsoleOperatesAStack takes a site with a database through its whole life, with nothing but a browser.
func TestTheConsoleOperatesAStack(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.NeedSoftware()
	b := browser.Start(t)
	tl.CreateSwarm(1, 1)

	s := diaryStory{
		Page: b.Open(t, startPersonalConsole(tl), browser.Options{}),
		tl:   tl,
		url:  "http://" + tl.Host(1).Addr + ":8080",
	}
	for _, step := range []struct {
		title string
		tell  func(diaryStory)
	}{
		{"create", diaryStory.create},
		{"restart", diaryStory.restart},
		{"stop and start", diaryStory.stopAndStart},
		{"edit and roll back", diaryStory.editAndRollBack},
		{"remove", diaryStory.remove},
		{"create again", diaryStory.createAgain},
	} {
		if !t.Run(step.title, func(t *testing.T) { step.tell(diaryStory{s.For(t), tl.ForSubtest(t), s.url}) }) {
			return // each step starts where the last one ended
		}
	}
}

// waitSite waits until the stack is up, and its site begins with a text. It returns the whole page.
func (s diaryStory) waitSite(want string) (page string) {
	s.tl.T.Helper()
	s.tl.WaitFor(3*time.Minute, "the site says "+want, func(context.Context) (err error) {
		if out, err := s.tl.TryCLI(1, "status", "diary"); err != nil || !strings.Contains(out, ": live") {
			return fmt.Errorf("the status is %q (%v)", out, err)
		}

		page, err = s.getSite()
		if err == nil && !strings.HasPrefix(page, want) {
			return fmt.Errorf("it says %q", page)
		}
		return err
	})
	return page
}

func (s diaryStory) getSite() (string, error) {
	resp, err := lab.HTTPClient(lab.ClientNamespace, 10*time.Second).Get(s.url)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	page, err := io.ReadAll(resp.Body)
	return string(page), err
}

func (s diaryStory) findTask() string {
	return s.tl.CLI(1, "service", "ps", "--quiet", "--filter", "desired-state=running", "diary_web")
}

func (s diaryStory) fillNewStack(variables string) {
	s.Press("Stacks", "New stack")
	s.Fill("Name of the stack", "diary")
	s.Fill("compose.yaml", diaryStack)
	s.Press("Variables and other files")
	s.Fill("Variables", variables)
	s.Press("Show changes")
}

func (s diaryStory) create() {
	s.fillNewStack("DB_PASSWORD=correct-horse")
	s.See("create variable DB_PASSWORD", "create service diary_db")
	s.Inspect()
	s.Press("Deploy this change")
	s.waitSite("first: hook")

	s.SeeIn("[aria-label=Variables]", "DB_PASSWORD")
	s.Until(fmt.Sprintf(`document.querySelector("a[href='%s']")`, s.url))
	s.tl.CLI(1, "exec", "diary_db.1", "psql", "-U", "postgres", "-c", "insert into entries (text) values ('row')")
	s.waitSite("first: hook row")

	s.fillNewStack("")
	s.SeeIn("[role=alert]", "stack diary already exists")
	s.Press("Discard my edits")
}

func (s diaryStory) restart() {
	s.tl.CLI(1, "exec", "diary_web.1", "sh", "-c", "echo kept >/upload")
	restart := func(button string, changes ...string) {
		old := s.findTask()
		s.Press(button)
		s.SeeIn("dialog", changes...)
		s.Press("Restart")
		s.tl.WaitFor(2*time.Minute, "diary_web has another task", func(context.Context) error {
			if task := s.findTask(); task == "" || strings.Contains(task, old) {
				return fmt.Errorf("its task is %q", task)
			}
			return nil
		})

		if page := s.waitSite("first:"); page != "first: hook row" {
			s.tl.T.Errorf("%s: the site says %q, want no row of a second hook", button, page)
		}
		if got := s.tl.CLI(1, "exec", "diary_web.1", "cat", "/upload"); got != "kept" {
			s.tl.T.Errorf("%s: the container's file has %q, want it kept", button, got)
		}
	}

	s.Press("Stacks", "diary")
	restart("Restart diary", "restart service diary_db restart service diary_web After diary_db")
	s.SeeNo("under way")
	s.Inspect()

	s.Press("diary_web")
	restart("Restart diary_web", "restart service diary_web")
}

func (s diaryStory) stopAndStart() {
	s.Press("Stacks", "diary", "Stop diary")
	s.SeeIn("dialog", "stop service diary_web stop service diary_db After diary_web")
	s.Inspect()
	s.Press("Stop")
	s.See("diary_db stopped 0/0", "diary_web stopped 0/0")
	s.SeeNo("under way")
	s.SeeNo("failed") // although the stop may have cut the last restart short
	s.SeeIn("[aria-label=Volumes]", "diary_data", "diary_db")

	s.Press("Start diary", "Start")
	s.waitSite("first: hook row")
	s.SeeNo("under way")
}

func (s diaryStory) editAndRollBack() {
	s.Press("Edit")
	s.Fill("compose.yaml", strings.Replace(diaryStack, "TITLE: first", "TITLE: second", 1))
	s.Press("Show changes", "Deploy this change")
	s.waitSite("second: hook row")

	s.Press("Roll back to revision 1")
	s.SeeIn("dialog", "second → first")
	s.Inspect()
	s.Press("Allow this change to the data", "Roll back") // the hook of revision 2 may have migrated the data
	s.waitSite("first: hook row")
}

func (s diaryStory) remove() {
	s.Press("Remove diary")
	s.SeeIn("dialog", "The data stays", "diary_data", "Compose files", "variables", "remove service diary_db")
	s.Inspect()
	s.Press("Remove")
	s.See("No stacks yet", "Kept from diary", "Delete the variables of diary")

	s.tl.WaitFor(2*time.Minute, "the stack's network is gone", func(context.Context) error {
		if out, err := s.tl.TryCLI(1, "network", "ls", "--quiet", "--filter", "name=diary"); out != "" || err != nil {
			return fmt.Errorf("got %q (%v)", out, err)
		}
		return nil
	})
}

func (s diaryStory) createAgain() {
	s.fillNewStack("DB_PASSWORD=another")
	s.See("has left data in diary_data", "may need the stored value of DB_PASSWORD")
	s.Until(`document.querySelector(".review .end button").ariaDisabled === "true"`)
	s.Inspect()

	s.Fill("Variables", "# the stored password")
	s.Press("Show changes", "Deploy this change")
	s.waitSite("first: hook row")
}
