package access_test

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/lab/issuer"
	"shoal.dev/shoal/test/e2e"
)

// outsider is a machine beside the swarm, with a home of its own and no other variables than env.
type outsider struct {
	tl   *e2e.TestLab
	home string
	env  []string
}

func newOutsider(tl *e2e.TestLab, env ...string) outsider { return outsider{tl, tl.T.TempDir(), env} }

func (o outsider) start(args ...string) *e2e.RunningClient {
	program := []string{"netns", "exec", lab.ClientNamespace, filepath.Join(o.tl.Root, "bin/shoal")}
	cmd := exec.CommandContext(o.tl.T.Context(), "ip", append(program, args...)...)
	cmd.Dir = o.home
	cmd.Env = append([]string{"HOME=" + o.home}, o.env...)

	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	o.tl.Check(errors.Join(inErr, outErr, out.(*os.File).SetDeadline(time.Now().Add(3*time.Minute))))

	cmd.Stderr = cmd.Stdout
	o.tl.Check(cmd.Start())
	return &e2e.RunningClient{Tl: o.tl, Cmd: cmd, In: in, Out: bufio.NewReader(out)}
}

// want runs a command that must print the text and exit with the code.
func (o outsider) want(code int, text string, args ...string) {
	o.tl.T.Helper()
	c := o.start(args...)
	c.ReadUntil(text)
	c.WantExit(code)
}

// TestSignIn uses a swarm of three managers from outside: as a CI's jobs, as a person, and with a token.
func TestSignIn(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 3)
	token := tl.CreateToken(1, "script", "operator:shop")
	pin := tl.CLI(1, "console", "ca", "--pin")

	t.Run("pipelines", func(t *testing.T) { signInPipelines(tl.ForSubtest(t), pin) })
	t.Run("browser", func(t *testing.T) { signInByBrowser(tl.ForSubtest(t), pin) })

	tl.Check(tl.Kill(t.Context(), 1))
	newOutsider(tl, "SHOAL_TOKEN="+token).want(0, "NAME", "service", "ls")
}

func signInPipelines(tl *e2e.TestLab, pin string) {
	ci, caFile := tl.StartIssuer()
	grant := func(name string, claims ...string) {
		args := []string{"console", "grant", name, "operator:shop", "--issuer", ci.URL, "--issuer-ca-cert", caFile}
		tl.CLI(2, append(args, claims...)...)
	}
	grant("ci:hub", "--claim=repository_id=74", "--claim=ref=refs/heads/main")
	grant("ci:lab", "--claim=project_id=42", "--claim=ref_protected=true")

	url := tl.ListenerURL(2)
	job := func(env ...string) outsider {
		return newOutsider(tl, append(env, "SHOAL_HOST="+url, "SHOAL_PIN="+pin, "SSL_CERT_FILE="+caFile)...)
	}

	github := job(ci.RunnerVariables(issuer.GitHubJob())...)
	file := "name: shop\nservices: {web: {image: 'hello:1', environment: [ACTIONS_ID_TOKEN_REQUEST_TOKEN]}}"
	tl.Check(os.WriteFile(filepath.Join(github.home, "compose.yaml"), []byte(file), 0o644))
	github.want(0, "shop_web", "deploy", "--detach")
	if spec := tl.CLI(1, "service", "inspect", "shop_web"); strings.Contains(spec, github.env[1]) {
		tl.T.Errorf("the runner's token is in the service:\n%s", spec)
	}

	gitlab := job("SHOAL_ID_TOKEN="+ci.Sign(issuer.GitLabJob(), url), "DOCKER_HOST=unix:///none", "DOCKER_TLS_VERIFY=1")
	gitlab.want(0, "shop_web scaled to 0", "service", "scale", "--detach", "shop_web=0")

	branch := issuer.GitLabJob().With(issuer.Claims{"ref_protected": "false"})
	job("SHOAL_ID_TOKEN="+ci.Sign(branch, url)).want(1, "ci:lab does not take ref_protected=false", "service", "ls")

	for who, want := range map[string]string{
		"ci:hub": "ci:hub (acme/shop run 1001) CI create shop_web",
		"ci:lab": "ci:lab (acme/shop pipeline 574) CI scale shop_web",
	} {
		got := tl.CLI(3, "console", "activity", "--user", who, "--format", "{{.Who}} {{.Via}} {{.Action}} {{.Name}}")
		if !strings.Contains(got, want) {
			tl.T.Errorf("got the activity\n%s\nwant %q", got, want)
		}
	}
}

// signInByBrowser has the terminal at the first manager, and the browser at the second.
func signInByBrowser(tl *e2e.TestLab, pin string) {
	invitation := tl.CLI(1, "console", "user", "create", "--safe-policy=false", "--role", "operator:shop", "anna")
	atSecond := func(text string) string { return tl.ListenerURL(2) + regexp.MustCompile(`/#\S+`).FindString(text) }

	laptop := newOutsider(tl, "BROWSER=none") // without a PATH, it finds no program to open the link
	login := laptop.start("context", "login", "--pin", pin, "--name", "ops", tl.ListenerURL(1))
	link := atSecond(login.ReadUntil("#login="))

	callback := "127.0.0.1:" + link[strings.LastIndex(link, ".")+1:]
	rules := fmt.Sprintf("MAP %s %s, MAP %s %s, MAP * ~NOTFOUND", tl.Host(2).Addr,
		tl.ForwardFromLoopback(tl.ListenerAddress(2)), callback, tl.ForwardFromLoopback(callback))
	b := browser.Start(tl.T, chromedp.Flag("host-resolver-rules", rules), chromedp.IgnoreCertErrors)

	p := b.Open(tl.T, atSecond(invitation), browser.Options{})
	p.Fill("Password", e2e.StoryPassword)
	p.Fill("Repeat the password", e2e.StoryPassword)
	p.Press("Save and sign in")
	p.Press("Settings", "Sign out")
	p.SeeIn("h1", "Sign in")

	p.Load(link)
	p.Fill("Name", "anna")
	p.Fill("Password", e2e.StoryPassword)
	p.Press("Sign in")
	p.See("will act as anna, with the roles operator:shop")
	p.Audit()
	p.Press("Confirm")

	login.ReadUntil("You are signed in as anna (operator:shop)")
	login.WantExit(0)
	p.Until(`document.body.textContent.includes("You are signed in")`)
	laptop.want(0, "NAME", "service", "ls")
	laptop.want(0, "signed out", "context", "logout")
	laptop.want(1, "Run 'shoal context login", "service", "ls")

	login = laptop.start("context", "login", "--no-open")
	p.Load(atSecond(login.ReadUntil("#login=")))
	p.Press("Confirm")
	p.See("Paste this code")
	p.Audit()

	fmt.Fprintln(login.In, p.Eval(`document.querySelector(".command code").textContent`))
	login.WantExit(0)
	laptop.want(0, "NAME", "service", "ls")
}
