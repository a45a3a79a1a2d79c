package exposure

import (
	"cmp"
	"crypto/sha1"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// The files choose from these. The ports are no neighbors, which `shoal ports` would join into a range.
var (
	hosts       = []string{"a.example.test", "b.example.test"}
	routePaths  = []string{"", "/admin", "/admin/hooks", "/hooks"}
	portNumbers = []int{8080, 8090, 8100}
)

// The names of the two middlewares.
const (
	loginName     = "staff"
	allowlistName = "office"
)

const middlewarePrefix = "traefik.http.middlewares."

var quickUpdate = map[string]string{"monitor": "100ms", "order": "start-first"}

// composeFile is a stack as its author thinks of it. Routes and ports refer to services by ID, which a rename keeps.
type composeFile struct {
	services []service
	routes   []route
	ports    []port

	// users may pass the middleware loginName, and clients the middleware allowlistName.
	users   []string
	clients []Source
	// definer is the service that defines the middlewares for all. If there is none, each defines what it uses.
	definer int
	lastID  int
	// broken is the service whose program does not start, if any.
	broken int
	// hasData adds a service with a volume, so that the stack has something to back up.
	hasData bool
}

type service struct {
	id, image   int
	name        string
	wantsSignIn bool
	openPath    string
	// bind and from are for all of its ports.
	bind, from string
}

type route struct {
	host, path string
	// entryPoints is "web", "websecure" or both.
	entryPoints string
	// service gets the requests, and owner has the labels.
	service, owner         int
	hasLogin, hasAllowlist bool
	// prefersTraefik chooses Traefik's labels even where shoal.http would do.
	prefersTraefik bool
}

type port struct {
	number, service int
	bind, from      string
}

func (f composeFile) clone() composeFile {
	f.services, f.routes, f.ports = slices.Clone(f.services), slices.Clone(f.routes), slices.Clone(f.ports)
	return f
}

// findService returns the service with an ID, or nil.
func (f *composeFile) findService(id int) *service {
	if i := slices.IndexFunc(f.services, func(s service) bool { return s.id == id }); i >= 0 {
		return &f.services[i]
	}
	return nil
}

// hasSignIn reports whether a service gets the label, which Shoal refuses without a route.
func (f *composeFile) hasSignIn(s service) bool {
	isItsRoute := func(r route) bool { return r.service == s.id || r.owner == s.id }
	return s.wantsSignIn && slices.ContainsFunc(f.routes, isItsRoute)
}

// hasCheck reports whether a route may have a login, an allowlist or the sign-in.
func (f *composeFile) hasCheck(r route) bool {
	return r.hasLogin || r.hasAllowlist || f.findService(r.service).wantsSignIn || f.findService(r.owner).wantsSignIn
}

// listRoutesFor returns the routes that match a request's host and path, the longest first.
func (f *composeFile) listRoutesFor(r request) []route {
	isOther := func(o route) bool { return !strings.HasPrefix(r.host+r.path, o.host+o.path) }
	all := slices.DeleteFunc(slices.Clone(f.routes), isOther)
	slices.SortFunc(all, func(a, b route) int { return cmp.Compare(len(b.path), len(a.path)) })
	return all
}

// closes reports whether the route that gets a request has a check.
func (f *composeFile) closes(r request) bool {
	all := f.listRoutesFor(r)
	return len(all) > 0 && f.hasCheck(all[0])
}

// hasCheckAbove is like closes, but also true if that route is an exception to a shorter one's check.
func (f *composeFile) hasCheckAbove(r request) bool {
	return slices.ContainsFunc(f.listRoutesFor(r), f.hasCheck)
}

// format returns the text of the file, with a line for each service.
func (f *composeFile) format(swarm Swarm) string {
	labels := map[int]map[string]string{}
	for _, s := range f.services {
		labels[s.id] = map[string]string{}
	}
	for i, r := range f.routes {
		f.addRouteLabels(labels, fmt.Sprint("route", r.owner, "-", i), r, swarm)
	}

	text := "services:\n"
	for _, s := range f.services {
		if f.hasSignIn(s) {
			labels[s.id]["shoal.http.sign-in"] = "true"
			setUnlessEmpty(labels[s.id], "shoal.http.sign-in.open", s.openPath)
		}

		keys := swarm.DescribeProgram(s.image, Stack+"_"+s.name)
		if s.id == f.broken {
			keys["command"] = []string{"exit", "1"}
		}
		if ports := f.addPortLabels(labels[s.id], s); len(ports) > 0 {
			keys["ports"] = ports
		}
		keys["deploy"] = map[string]any{"labels": labels[s.id], "update_config": quickUpdate}

		line, _ := json.Marshal(keys) // it is plain data
		text += fmt.Sprintf("  %s: %s\n", s.name, strings.ReplaceAll(string(line), `\u0026`, "&"))
	}

	if f.hasData {
		keys := swarm.DescribeProgram(0, Stack+"_db")
		keys["volumes"], keys["deploy"] = []string{"data:/data"}, map[string]any{"update_config": quickUpdate}
		line, _ := json.Marshal(keys) // it is plain data
		text += fmt.Sprintf("  db: %s\nvolumes: {data: {labels: {shoal.backup: %s}}}\n", line, repository)
	}
	return text
}

func setUnlessEmpty(labels map[string]string, name, value string) {
	if value != "" {
		labels[name] = value
	}
}

// addPortLabels adds the labels for a service's ports, and returns the entries of its key "ports".
func (f *composeFile) addPortLabels(labels map[string]string, s service) (entries []string) {
	hasOwnBind := slices.ContainsFunc(f.ports, func(p port) bool { return p.service == s.id && p.bind != "" })
	for _, p := range f.ports {
		if p.service != s.id {
			continue
		}

		entries = append(entries, strings.TrimPrefix(fmt.Sprintf("%s:%d:80", p.bind, p.number), ":"))
		setUnlessEmpty(labels, fmt.Sprint("shoal.publish.from.", p.number), p.from)
		setUnlessEmpty(labels, "shoal.publish.from", s.from)
		if !hasOwnBind { // Shoal refuses both together
			setUnlessEmpty(labels, "shoal.publish.address", s.bind)
		}
	}
	return entries
}

func (f *composeFile) addRouteLabels(labels map[int]map[string]string, name string, r route, swarm Swarm) {
	own := labels[r.owner]
	scheme, hasOneScheme := map[string]string{"web": "http://", "websecure": ""}[r.entryPoints]
	if hasOneScheme && r.owner == r.service && !r.hasLogin && !r.hasAllowlist && !r.prefersTraefik {
		own["shoal.http"] = strings.TrimPrefix(own["shoal.http"]+","+scheme+r.host+r.path+"=80", ",")
		return
	}

	router, balancer := "traefik.http.routers."+name, f.findService(r.service).name
	own[router+".rule"] = "Host(`" + r.host + "`)"
	if r.path != "" {
		own[router+".rule"] += " && PathPrefix(`" + r.path + "`)"
	}
	own[router+".entrypoints"], own[router+".service"] = r.entryPoints, balancer
	labels[r.service]["traefik.http.services."+balancer+".loadbalancer.server.port"] = "80"

	var middlewares []string
	definitions := labels[cmp.Or(f.definer, r.owner)]
	if r.hasAllowlist {
		middlewares = append(middlewares, allowlistName)
		definitions[middlewarePrefix+allowlistName+".ipallowlist.sourcerange"] = formatList(swarm, f.clients...)
	}
	if r.hasLogin {
		middlewares = append(middlewares, loginName)
		definitions[middlewarePrefix+loginName+".basicauth.users"] = formatUsers(f.users)
	}
	setUnlessEmpty(own, router+".middlewares", strings.Join(middlewares, ","))
}

func formatList(swarm Swarm, sources ...Source) string {
	var addresses []string
	for _, source := range sources {
		addresses = append(addresses, swarm.AddressOf(source))
	}
	return strings.Join(addresses, ",")
}

// formatUsers gives each user the name as password, in the format that is cheapest to check.
func formatUsers(users []string) string {
	var lines []string
	for _, user := range users {
		sum := sha1.Sum([]byte(user))
		lines = append(lines, user+":{SHA}"+base64.StdEncoding.EncodeToString(sum[:]))
	}
	return strings.Join(lines, ",")
}
