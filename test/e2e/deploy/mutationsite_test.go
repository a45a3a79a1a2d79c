package deploy_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/mutants"
	"shoal.dev/shoal/test/e2e"
)

const (
	// oldRow is the data that a site must never lose.
	oldRow = "written-before-the-mistake"
	// visitInterval is the pause between the requests to one site.
	visitInterval = 400 * time.Millisecond
)

// mutatedSite is a stack of a project. It has its own name, domain, port and repositories, so that sites can run side
// by side. Its methods return errors, since they do not run on the test's goroutine.
type mutatedSite struct {
	lab          e2e.EdgeLab
	project      mutatedProject
	files        map[string]string // the original ones
	number       int
	stack, dir   string
	readyTimeout string
	client       *http.Client // reaches an edge
}

func (r *mutationRun) newSite(p mutatedProject, files map[string]string) (*mutatedSite, error) {
	s := &mutatedSite{lab: r.EdgeLab, project: p, files: files}
	s.number = int(r.sites.Add(1))
	s.stack = fmt.Sprint("site", s.number)
	s.dir = filepath.Join(r.T.TempDir(), s.stack)
	s.readyTimeout = "5m" // the first start creates a database
	s.client = &http.Client{Transport: r.TransportTo(r.Host(s.node()).Addr), Timeout: time.Minute}
	return s, os.CopyFS(s.dir, os.DirFS(p.dir))
}

// startSite deploys the original project and stores its old rows.
func (r *mutationRun) startSite(p mutatedProject, files map[string]string) (*mutatedSite, error) {
	s, err := r.newSite(p, files)
	if err != nil {
		return nil, err
	}

	for _, image := range p.images {
		if err := s.pushImage(image, image); err != nil {
			return nil, err
		}
	}

	if _, err := s.deploy(mutants.Mutant{}); err != nil {
		return nil, err
	}
	if err := s.wait("the site stores a row", func() error { return p.seed(s) }); err != nil {
		return nil, err
	}

	if !p.isOrdinary {
		if _, err := s.shoal("stack", "protect", s.stack); err != nil {
			return nil, err
		}
	}

	s.readyTimeout = "25s"
	return s, s.restore()
}

// node returns the host that gets the site's commands and requests.
func (s *mutatedSite) node() int { return s.number%3 + 1 }

func (s *mutatedSite) url(path string) string {
	return "https://site." + s.stack + ".example.test" + path
}

// portPrefix replaces the 808 of the ports 8080 and 8085, and of their mutants.
func (s *mutatedSite) portPrefix() string { return fmt.Sprint(1000 + s.number) }

func (s *mutatedSite) portURL() string {
	return fmt.Sprintf("http://%s:%s0", s.lab.Host(s.node()).Addr, s.portPrefix())
}

func (s *mutatedSite) seedNote() error {
	return newSiteClient(s.portURL(), visitorTimeout).storeNote(s.lab.T.Context(), oldRow)
}

func (s *mutatedSite) seedGuestbook() error {
	_, err := e2e.ReadPage(s.client.PostForm(s.url("/"), map[string][]string{"text": {oldRow}}))
	return err
}

func (s *mutatedSite) seedWordPress() error {
	form := "user_name=a&admin_password=a&admin_password2=a&admin_email=a@example.test&weblog_title=" + oldRow
	_, err := e2e.ReadPage(s.client.Post(s.url("/wp-admin/install.php?step=2"), "application/x-www-form-urlencoded",
		strings.NewReader(form)))
	if err != nil {
		return err
	}

	_, err = s.shoal("exec", s.stack+"_web.1", "sh", "-c", "echo "+oldRow+" >wp-content/upload.txt")
	return err
}

func (s *mutatedSite) shoal(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(s.lab.T.Context(), 10*time.Minute)
	defer cancel()
	return s.lab.Shoal(ctx, s.node(), args...)
}

func (s *mutatedSite) wait(what string, condition func() error) error {
	ctx, cancel := context.WithTimeout(s.lab.T.Context(), 2*time.Minute)
	defer cancel()
	return lab.WaitPatiently(ctx, what, func(context.Context) error { return condition() })
}

// deploy deploys a mutant. The zero mutant is the original.
func (s *mutatedSite) deploy(m mutants.Mutant, flags ...string) (string, error) {
	if err := s.writeFiles(m); err != nil {
		return "", err
	}
	return s.shoal(append([]string{"deploy", "-f", filepath.Join(s.dir, "compose.yaml")}, flags...)...)
}

// resolve returns a mutant's Compose file in its canonical form.
func (s *mutatedSite) resolve(m mutants.Mutant) (string, error) {
	if err := s.writeFiles(m); err != nil {
		return "", err
	}
	return s.shoal("compose", "-f", filepath.Join(s.dir, "compose.yaml"), "config")
}

// restore deploys the original files, which must repair whatever a mutant has done.
func (s *mutatedSite) restore() error {
	// They take away whatever the mutant has added.
	if out, err := s.deploy(mutants.Mutant{}, "--prune", "--allow",
		strings.Join(shoalapi.DestructiveKinds, ",")); err != nil {
		return fmt.Errorf("the original files do not deploy: %w\n%s", err, out)
	}
	return s.wait("the original files serve the old rows", s.checkRows)
}

// writeFiles writes a mutant's files with the site's names in them.
func (s *mutatedSite) writeFiles(m mutants.Mutant) error {
	files := maps.Clone(s.files)
	if m.File != "" {
		files[m.File] = m.Text
	}

	edits := []string{
		"name: cafe", "name: " + s.stack,
		".example.test", "." + s.stack + ".example.test",
		`"808`, `"` + s.portPrefix(),
		"FROM ", "FROM " + s.imagePrefix(),
		"image: ", "image: " + s.imagePrefix(),
	}
	if !s.project.isOrdinary {
		// The lab's Python has no compiled modules, which would cost each task seconds.
		edits = append(edits,
			"WORKDIR ", "RUN python -c 'import flask, psycopg, gunicorn.app.wsgiapp, gunicorn.workers.sync'\nWORKDIR ")
	}

	names := strings.NewReplacer(edits...)
	for name, text := range files {
		text = names.Replace(text)
		if name == "compose.yaml" {
			text = shortenDeadlines(text, s.readyTimeout)
		}
		if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o644); err != nil {
			return err
		}
	}

	if m.IsMissing {
		return os.Remove(filepath.Join(s.dir, m.File))
	}
	return nil
}

// shortenDeadlines gives the services of a Compose file short deadlines. That follows the mutation, so that no mutant
// loses them. A file that is no longer YAML stays as it is.
func shortenDeadlines(text, readyTimeout string) string {
	var file map[string]any
	if yaml.Unmarshal([]byte(text), &file) != nil {
		return text
	}

	services, _ := file["services"].(map[string]any)
	for _, service := range services {
		setIfAbsent(service, readyTimeout, "deploy", "labels", cluster.LabelReadyTimeout)
		setIfAbsent(service, "2s", "deploy", "update_config", "monitor")
		setIfAbsent(service, "2s", "deploy", "rollback_config", "monitor")
	}

	shortened, _ := yaml.Marshal(file) // it came from YAML
	return string(shortened)
}

func setIfAbsent(tree any, value string, path ...string) {
	mapping, ok := tree.(map[string]any)
	if !ok {
		return
	}

	key, isLast := path[0], len(path) == 1
	if _, exists := mapping[key]; !exists && isLast {
		mapping[key] = value
	} else if !exists {
		mapping[key] = map[string]any{}
	}

	if !isLast {
		setIfAbsent(mapping[key], value, path[1:]...)
	}
}

// visit requests the old rows. As turn grows, it goes round the site's pages and addresses.
func (s *mutatedSite) visit(turn int) error {
	path := s.project.pages[turn%len(s.project.pages)]
	client, url := s.client, s.url(path)
	if s.project.isOrdinary || (s.project.hasPort && turn%2 == 1) {
		client = lab.HTTPClient(lab.ClientNamespace, time.Minute)
		url = s.portURL() + path
	}

	page, err := e2e.ReadPage(client.Get(url))
	if err == nil && !strings.Contains(page, oldRow) {
		return fmt.Errorf("%s lacks the old row", url)
	}
	return err
}

// checkRows visits each page and address twice, since there may be two replicas.
func (s *mutatedSite) checkRows() error {
	for turn := range 4 {
		if err := s.visit(turn); err != nil {
			return err
		}
	}
	return nil
}

// siteVisits is what a site's visitor saw during a deploy.
type siteVisits struct {
	sent, failed int
	firstErr     error
}

// keepVisiting requests the old rows until stop is called. It calls onOutage at the first failure.
func (s *mutatedSite) keepVisiting(onOutage func()) (stop func() siteVisits) {
	result := make(chan siteVisits)
	go func() {
		var v siteVisits
		for {
			select {
			case result <- v:
				return
			case <-time.After(visitInterval):
			}

			err := s.visit(v.sent)
			v.sent++
			if err == nil {
				continue
			}

			v.failed++
			v.firstErr = cmp.Or(v.firstErr, fmt.Errorf("at %s: %w", time.Now().Format(time.StampMilli), err))
			if v.failed == 1 {
				onOutage()
			}
		}
	}()

	return func() siteVisits { return <-result }
}
