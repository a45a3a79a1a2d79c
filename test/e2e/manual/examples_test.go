package manual_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/test/e2e"
)

// composeHeading is the section of an example's README whose first code block starts the example under Compose.
const composeHeading = "Run it with Docker Compose"

// TestExamplesSayHowComposeRunsThem wants each example's README to say how Compose runs it, or why Compose cannot.
func TestExamplesSayHowComposeRunsThem(t *testing.T) {
	files, err := filepath.Glob("../../../examples/*/compose.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("got the examples %q: %v", files, err)
	}

	for _, file := range files {
		path := filepath.Join(filepath.Dir(file), "README.md")
		readme, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(readme), "Docker Compose") {
			t.Errorf("%s does not say whether the example runs under Docker Compose (%v)", path, err)
		}
	}
}

// TestExamplesRunUnderCompose starts the examples as their READMEs say, with Compose 5 on the newest Docker.
func TestExamplesRunUnderCompose(t *testing.T) {
	s := e2e.NewDockerServer(t)
	s.Run("docker1 swarm leave --force")

	// The pages of the guestbook and of WordPress need their databases.
	for _, example := range []struct{ name, request, want string }{
		{"guestbook", "-d text=hello localhost:8080", "<li>hello</li>"},
		{"quickstart", "localhost:8080", "Hello from Shoal"},
		{"wordpress", "localhost:8080/wp-admin/install.php", "weblog_title"},
	} {
		s.OpenExample(example.name)
		s.InProject(e2e.ReadBlocks(t, filepath.Join(s.Project, "README.md"), composeHeading)[0])
		s.InProject("curl -fsSm60 "+example.request+" | grep -F '"+example.want+"'", example.want)
		s.InProject("docker compose down --timeout 1")
	}
}
