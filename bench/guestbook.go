package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"shoal.dev/shoal/lab"
)

// guestbookForCompose is examples/guestbook/compose.yaml as far as the peer can run it. Two containers cannot share a
// port there, and it knows neither pre_start, start_interval nor secrets in variables.
const guestbookForCompose = `name: cafe
services:
  migrate:
    build: .
    image: cafe-web
    command: python migrate.py
    environment: &database {PGHOST: db, PGUSER: postgres, PGPASSWORD: bench}
    depends_on: {db: {condition: service_healthy}}
  web:
    image: cafe-web
    pull_policy: never
    restart: always
    ports: ["8080:8000"]
    environment: *database
    depends_on: {migrate: {condition: service_completed_successfully}}
    healthcheck: {test: "curl -fsS http://localhost:8000/health", start_period: 1m, interval: 500ms}
  db:
    image: postgres:15
    restart: always
    environment: {POSTGRES_PASSWORD: bench}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -h localhost, start_period: 1m, interval: 10s}
volumes:
  data:
`

const (
	guestbookPage = "templates/index.html"
	visitInterval = 100 * time.Millisecond
	visitTimeout  = 2 * time.Second
)

// prepareGuestbook copies the example and deploys it once.
func prepareGuestbook(ctx context.Context, tb *testbed, _ *Report) error {
	if err := tb.copyGuestbook(ctx); err != nil {
		return err
	}
	return tb.deployProject(ctx)
}

func (tb *testbed) copyGuestbook(ctx context.Context) error {
	err := os.CopyFS(tb.appDir(), os.DirFS(filepath.Join(tb.lab.Root, "examples", "guestbook")))
	if err != nil {
		return err
	}

	// The peer takes no checkpoints, so Shoal takes only those that an unchanged file gets.
	file, text := "compose.override.yaml", `volumes: {data: {labels: !reset {}}}`
	tb.needsRegistry = !tb.buildsInSwarm(ctx)
	if tb.needsRegistry {
		file, text = "compose.yaml", guestbookForCompose
	}
	if err := tb.writeAppFile(file, text); err != nil {
		return err
	}
	return tb.writeAppFile("db_password.txt", "bench")
}

func (tb *testbed) deployProject(ctx context.Context) error {
	if tb.needsRegistry {
		return tb.runInApp(ctx, tb.composeProgram(), "up", "--build", "--wait")
	}
	return tb.deployApp(ctx)
}

// measureGuestbook measures the time from saving the page until a visitor first gets it, and until the command returns.
func measureGuestbook(ctx context.Context, tb *testbed, r *Report, run int) error {
	page, err := os.ReadFile(filepath.Join(tb.appDir(), guestbookPage))
	if err != nil {
		return err
	}

	news := fmt.Sprintf("<p>News %d</p>", run)
	if err := tb.writeAppFile(guestbookPage, string(page)+news); err != nil {
		return err
	}

	begin := time.Now()
	var returned, served time.Duration
	deployed := make(chan error, 1)
	go func() {
		err := tb.deployProject(ctx)
		returned = time.Since(begin)
		deployed <- err
	}()

	var visits, failures float64
	var deployErr error
	err = poll(ctx, visitInterval, func() error {
		isLast := len(deployed) > 0
		got, err := tb.visitProject(ctx)
		visits++
		if err != nil {
			failures++
		}
		if served == 0 && strings.Contains(got, news) {
			served = time.Since(begin)
		}
		if !isLast {
			return errors.New("the deploy has not returned")
		}

		deployErr = <-deployed
		if !strings.Contains(got, news) {
			deployErr = errors.Join(deployErr, err, errors.New("the new page is not served after the deploy"))
		}
		return nil
	})
	if err := errors.Join(err, deployErr); err != nil {
		return err
	}

	r.record("guestbook, until the new page is served", "s", served.Seconds())
	r.record("guestbook, until the command returns", "s", returned.Seconds())
	r.record("guestbook, requests meanwhile", "", visits)
	r.record("guestbook, requests that failed", "", failures)
	return nil
}

// visitProject gets the page from outside, over a new connection.
func (tb *testbed) visitProject(ctx context.Context) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+tb.host(1).Addr+":8080", nil)
	if err != nil {
		return "", err
	}

	resp, err := lab.HTTPClient(lab.ClientNamespace, visitTimeout).Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return "", errors.New(resp.Status)
	}

	page, err := io.ReadAll(resp.Body)
	return string(page), err
}

func (tb *testbed) composeProgram() string {
	return filepath.Join(tb.lab.Root, "bin", "compose5", "bin", "docker-compose")
}
