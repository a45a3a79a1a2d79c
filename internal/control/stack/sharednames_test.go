package stack_test

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// takeStep makes a request: "rm SERVICE", or a service's name and its labels. A leading dot stands for traefik.http,
// the word port publishes one, network joins the network "shared", and image=NAME sets the image.
func (w *twoStacks) takeStep(step string) error {
	words := strings.Fields(strings.ReplaceAll(step, " .", " traefik.http."))
	if words[0] == "rm" {
		return w.Control.RemoveService(w.root, words[1])
	}

	var settings []string
	for _, word := range words[1:] {
		switch key, value, isLabel := strings.Cut(word, "="); {
		case key == "image":
			settings = append(settings, onContainer(fmt.Sprintf(`"Image":%q`, value)))
		case key == "network":
			settings = append(settings, onTask(`"Networks":[{"Target":"shared"}]`))
		case isLabel:
			settings = append(settings, label(key, value))
		default:
			settings = append(settings, hostPort(8610))
		}
	}
	return w.deploy(w.root, words[0], settings...)
}

const (
	usesGate   = " .routers.r.rule=Host(`pay.test`) .routers.r.middlewares=gate"
	narrowGate = " .middlewares.gate.ipallowlist.sourcerange=10.0.0.0/24"
	wideGate   = " .middlewares.gate.ipallowlist.sourcerange=10.0.0.0/8"
	balancer   = " .services.app.loadbalancer.server.port=80"
	openSite   = balancer + " .routers.s.rule=Host(`pay.test`)"
	guardsPath = " .routers.g.rule=Host(`pay.test`)&&PathPrefix(`/admin`) .routers.g.service=pay_web/app" +
		" .routers.g.middlewares=gate" + narrowGate
)

// The stack pay is protected before the last step.
func TestNamesThatStacksShare(t *testing.T) {
	const (
		own     = "pay_web" + usesGate + narrowGate
		lent    = "infra_mw" + narrowGate + "|pay_web" + usesGate
		guarded = "pay_web" + openSite + "|login_web" + guardsPath
		hidden  = "pay_web shoal.edge=false .routers.r.rule=Host(`pay.test`)"
		front   = " .routers.r.rule=Host(`stg.test`) .routers.r.service=app"
		opens   = "keeps out could reach"

		production = "pay_app" + balancer + "|pay_web" + usesGate + narrowGate + " .routers.r.service=app"
		renamed    = "|stg_web .routers.o.rule=Host(`stg.test`) .routers.o.service=app"
		staging    = production + "|stg_app" + balancer + renamed
	)

	for _, c := range []struct{ name, steps, refusal string }{
		{"a definition falls to a wider one", own + "|wiki_web" + wideGate + "|pay_web" + usesGate, opens},
		{"a lent one is replaced by a wider one", lent + "|pay_web" + usesGate + wideGate, opens},
		{"a lent one gets wider", lent + "|infra_mw" + wideGate, opens},
		{"it becomes no check", lent + "|infra_mw .middlewares.gate.compress=true",
			"shoal unlock --stack infra pay.test"},
		{"a hidden site appears", hidden + "|pay_web .routers.r.rule=Host(`pay.test`)", "shoal.edge=false"},
		{"a port around a neighbor's guard", guarded + "|pay_web port" + openSite, "around"},
		{"a host around a neighbor's guard", guarded + "|pay_web shoal.http=new.test" + openSite, "at new.test"},
		{"a port from another stack", "big_db port shoal.publish.from=10.0.0.7|rm big_db|pay_db port", "8610/tcp"},

		{"a copy's router comes before its load balancer", "pay_app" + balancer + "|pay_web" + usesGate + narrowGate +
			" .routers.r.service=app|stg_web" + front, ""},
		{"a copy's router goes before its load balancer", staging + "|rm stg_web|rm stg_app", ""},
		{"a copy's router has the check", staging + " .routers.o.middlewares=gate" + narrowGate + "|rm stg_app", ""},
		{"the edge blocks a copy's router", production + "|stg_app" + balancer + "|stg_web" + front + "|rm stg_app", ""},
		{"a port that moves with its list", "big_db port shoal.publish.from=10.0.0.7|rm big_db|" +
			"pay_db port shoal.publish.from=10.0.0.7", ""},
		{"a definition moves to a lender", own + "|infra_mw" + narrowGate + "|pay_web" + usesGate, ""},
		{"a lent one is copied", lent + "|pay_web" + usesGate + narrowGate, ""},
		{"a second lender agrees", lent + "|platform_mw" + narrowGate, ""},
		{"and then the first goes", lent + "|platform_mw" + narrowGate + "|rm infra_mw", ""},
		{"the only lender goes", lent + "|rm infra_mw", ""},
		{"and returns", lent + "|rm infra_mw|infra_mw" + narrowGate, ""},
		{"a borrower returns", "infra_mw .middlewares.gate.compress=true|pay_web" + usesGate + "|rm pay_web|pay_web" +
			usesGate, ""},
		{"a copy has its own definition", "pay_mw" + narrowGate + "|pay_web" + usesGate + "|stg_mw" + wideGate, ""},
		{"a hidden site stays hidden", hidden + "|rm pay_web|" + hidden, ""},
		{"a guarded site changes", guarded + "|pay_web .routers.s.priority=2" + openSite, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			w, steps := newEdgeSwarm(t), strings.Split(c.steps, "|")
			for _, step := range steps[:len(steps)-1] {
				w.want(w.takeStep(step), "")
			}

			stack, write := &cluster.Stack{ID: "pay"}, store.Create
			if old, exists := store.Get[*cluster.Stack](w.Replica(), "pay"); exists {
				stack, write = cluster.ShallowCopy(old), store.PutSpec
			}
			stack.IsProtected = true
			w.put(write(stack))

			err := w.takeStep(steps[len(steps)-1])
			got := strings.Join(strings.Fields(fmt.Sprint(err)), " ")
			if (err == nil) != (c.refusal == "") || !strings.Contains(got, c.refusal) {
				t.Errorf("got %v, want the refusal %q", err, c.refusal)
			}
		})
	}
}
