package exposure

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

const (
	maxServices = 4
	// imageCount is small, so that some services share an image and some do not.
	imageCount = 2
)

// editor changes a file at random.
type editor struct {
	*composeFile
	rng   *rand.Rand
	swarm Swarm
}

// edit is one kind of change. apply reports false, and changes nothing, if the file has no place for it.
type edit struct {
	name  string
	apply func(editor) bool
}

var edits = []edit{
	{"rename a service", editor.renameService},
	{"split a service", editor.splitService},
	{"remove a service", editor.removeService},
	{"add a sign-in", onService(func(_ editor, s *service) { s.wantsSignIn = true })},
	{"remove a sign-in", onService(func(_ editor, s *service) { s.wantsSignIn = false })},
	{"change open paths", onService(func(e editor, s *service) { s.openPath = draw(e.rng, routePaths...) })},
	{"change a service's bind address", onService(func(e editor, s *service) { s.bind = e.drawBind() })},
	{"change a service's allowlist", onService(func(e editor, s *service) { s.from = e.drawFrom() })},

	{"add a route", editor.addRoute},
	{"remove a route", func(e editor) bool { return len(e.routes) > 2 && removeOne(e.rng, &e.routes) }},
	{"move a route", onRoute(editor.moveRoute)},
	{"move a route's labels", onRoute(func(e editor, r *route) { r.owner = e.drawService().id })},
	{"change a route's address", onRoute(func(e editor, r *route) { e.readdress(r) })},
	{"change a route's schemes", onRoute(func(e editor, r *route) { r.entryPoints = e.drawEntryPoints() })},
	{"change a route's syntax", onRoute(func(_ editor, r *route) { r.prefersTraefik = !r.prefersTraefik })},
	{"add a login", onRoute(func(_ editor, r *route) { r.hasLogin = true })},
	{"remove a login", onRoute(func(_ editor, r *route) { r.hasLogin = false })},
	{"add an allowlist", onRoute(func(_ editor, r *route) { r.hasAllowlist = true })},
	{"remove an allowlist", onRoute(func(_ editor, r *route) { r.hasAllowlist = false })},
	{"change the middlewares", editor.changeMiddlewares},
	{"move the middlewares", editor.moveMiddlewares},

	{"add a port", editor.addPort},
	{"remove a port", func(e editor) bool { return removeOne(e.rng, &e.ports) }},
	{"move a port", onPort(func(e editor, p *port) { p.service = e.drawService().id })},
	{"change a port's number", onPort(func(e editor, p *port) { e.renumber(p) })},
	{"change a port's bind address", onPort(func(e editor, p *port) { p.bind = e.drawBind() })},
	{"widen a loopback port", editor.widenLoopbackPort},
	{"change a port's allowlist", onPort(func(e editor, p *port) { p.from = e.drawFrom() })},
}

func draw[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

func changeOne[T any](e editor, all []T, change func(editor, *T)) bool {
	if len(all) > 0 {
		change(e, &all[e.rng.IntN(len(all))])
	}
	return len(all) > 0
}

func removeOne[T any](rng *rand.Rand, all *[]T) bool {
	if len(*all) == 0 {
		return false
	}

	i := rng.IntN(len(*all))
	*all = slices.Delete(*all, i, i+1)
	return true
}

func onService(change func(editor, *service)) func(editor) bool {
	return func(e editor) bool { return changeOne(e, e.services, change) }
}

func onRoute(change func(editor, *route)) func(editor) bool {
	return func(e editor) bool { return changeOne(e, e.routes, change) }
}

func onPort(change func(editor, *port)) func(editor) bool {
	return func(e editor) bool { return changeOne(e, e.ports, change) }
}

// fill gives an empty file two services, and some routes and ports.
func (e editor) fill() {
	e.changeMiddlewares()
	for range 2 {
		s := e.addService(e.rng.IntN(imageCount))
		s.wantsSignIn, s.openPath = e.rng.IntN(3) == 0, draw(e.rng, routePaths...)
	}

	for range 4 {
		e.addRoute()
	}
	e.addPort()
	e.addPort()
}

// change makes edits until a number of them have altered the file's text, and returns their names.
func (e editor) change(count int) (made []string) {
	for len(made) < count {
		before, next := e.format(e.swarm), draw(e.rng, edits...)
		if next.apply(e) && e.format(e.swarm) != before {
			made = append(made, next.name)
		}
	}
	return made
}

func (e editor) drawService() *service { return &e.services[e.rng.IntN(len(e.services))] }

func (e editor) drawEntryPoints() string {
	return draw(e.rng, "web", "websecure", "websecure", "web,websecure")
}

func (e editor) drawBind() string {
	return draw(e.rng, "", "", loopback, loopback, e.swarm.AddressOf(FirstNode))
}

func (e editor) drawFrom() string {
	return draw(e.rng, "", "", "any", "none", formatList(e.swarm, Office), formatList(e.swarm, Office, Partner))
}

func (e editor) drawName() string {
	e.lastID++
	return fmt.Sprint(draw(e.rng, "api", "web"), e.lastID) // the order of the names varies too
}

func (e editor) addService(image int) *service {
	name := e.drawName()
	e.services = append(e.services, service{id: e.lastID, image: image, name: name})
	return &e.services[len(e.services)-1]
}

func (e editor) renameService() bool {
	e.drawService().name = e.drawName()
	return true
}

// splitService gives some routes and ports of a service to a new one, which may lack the old one's settings.
func (e editor) splitService() bool {
	if len(e.services) == maxServices {
		return false
	}

	old := *e.drawService()
	s := e.addService(draw(e.rng, old.image, e.rng.IntN(imageCount)))
	if e.rng.IntN(2) == 0 {
		s.wantsSignIn, s.openPath, s.bind, s.from = old.wantsSignIn, old.openPath, old.bind, old.from
	}

	for i, r := range e.routes {
		if r.service == old.id && e.rng.IntN(2) == 0 {
			e.routes[i].service, e.routes[i].owner = s.id, s.id
		}
	}
	for i, p := range e.ports {
		if p.service == old.id && e.rng.IntN(2) == 0 {
			e.ports[i].service = s.id
		}
	}
	return true
}

func (e editor) removeService() bool {
	if len(e.services) <= 2 {
		return false
	}

	id := e.drawService().id
	e.services = slices.DeleteFunc(e.services, func(s service) bool { return s.id == id })
	e.routes = slices.DeleteFunc(e.routes, func(r route) bool { return r.service == id || r.owner == id })
	e.ports = slices.DeleteFunc(e.ports, func(p port) bool { return p.service == id })
	if e.definer == id {
		e.definer = 0
	}
	return true
}

func (e editor) addRoute() bool {
	r := route{entryPoints: e.drawEntryPoints(), hasLogin: e.rng.IntN(3) == 0, hasAllowlist: e.rng.IntN(3) == 0}
	e.moveRoute(&r)
	if !e.readdress(&r) {
		return false
	}

	e.routes = append(e.routes, r)
	return true
}

func (e editor) moveRoute(r *route) {
	r.service = e.drawService().id
	r.owner = r.service
}

// readdress draws another host name and path for a route, and reports whether they were free.
func (e editor) readdress(r *route) bool {
	host, path := draw(e.rng, hosts...), draw(e.rng, routePaths...)
	if slices.ContainsFunc(e.routes, func(other route) bool { return other.host == host && other.path == path }) {
		return false
	}

	r.host, r.path = host, path
	return true
}

// changeMiddlewares always admits the insider; see [insider].
func (e editor) changeMiddlewares() bool {
	e.users, e.clients = users[:1+e.rng.IntN(2)], []Source{Office, Partner}[:1+e.rng.IntN(2)]
	return true
}

func (e editor) moveMiddlewares() bool {
	e.definer = draw(e.rng, 0, e.drawService().id)
	return true
}

func (e editor) addPort() bool {
	p := port{service: e.drawService().id, bind: e.drawBind(), from: e.drawFrom()}
	if !e.renumber(&p) {
		return false
	}

	e.ports = append(e.ports, p)
	return true
}

// widenLoopbackPort makes a change that random bind addresses seldom make: from one restricted address to a wider one.
func (e editor) widenLoopbackPort() bool {
	i := slices.IndexFunc(e.ports, func(p port) bool { return p.bind == loopback })
	if i >= 0 {
		e.ports[i].bind = e.swarm.AddressOf(FirstNode)
	}
	return i >= 0
}

// renumber draws another number for a port, and reports whether that was free.
func (e editor) renumber(p *port) bool {
	number := draw(e.rng, portNumbers...)
	if slices.ContainsFunc(e.ports, func(other port) bool { return other.number == number }) {
		return false
	}

	p.number = number
	return true
}
