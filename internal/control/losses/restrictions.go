package losses

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/check"
	"shoal.dev/shoal/internal/control/doors"
	"shoal.dev/shoal/internal/lib/text"
)

// FindWidened returns the parts of a service's exposure that admit more in an earlier spec than in the current one, or
// 0. Those are the parts that a way back to the earlier spec must not take back.
func FindWidened(current, earlier *swarm.ServiceSpec) (parts cluster.ExposurePart) {
	if widensEgress(current, earlier) {
		parts |= cluster.PartEgress
	}

	// A route that is only turned off still has its login.
	turnedOn := *current
	turnedOn.Labels = maps.Clone(current.Labels)
	cluster.Exposure{}.ApplyTo(&turnedOn, cluster.PartRouteSwitches)

	back := doors.ListOne(earlier)
	hasRoutes := len(back.RoutesOf(earlier.Name)) > 0
	returnsToBalancer := asksForBalancer(earlier) && !asksForBalancer(current)
	for _, o := range doors.FindOpenings(doors.ListOne(&turnedOn), back) {
		switch {
		case !mustStayClosed(o):
		case o.Door.Port == nil:
			parts |= cluster.PartRoutes
		case o.Check.Kind == doors.OffBalancer:
			parts |= cluster.PartPortLimits
		case o.Closed.Port == nil && !hasRoutes: // the route has replaced the port, and visitors need one of them
			parts |= cluster.PortAccess | cluster.PartRoutes
		case o.Check.Kind == doors.BindAddress && returnsToBalancer:
			parts |= cluster.PortAccess | cluster.PartPortLimits
		default:
			parts |= cluster.PortAccess
		}
	}
	return parts
}

func asksForBalancer(spec *swarm.ServiceSpec) bool {
	isOn, _ := strconv.ParseBool(spec.Labels[cluster.LabelBalancer]) // validated with the spec
	return isOn
}

// mustStayClosed reports whether a way back has to prevent an opening.
func mustStayClosed(o doors.Opening) bool {
	if o.IsSideEntrance { // it may be the only way to the rest of the site
		return false
	}
	if o.Door.Port == nil {
		// A revision that has lost a route by mistake must bring it back, even if a port on 127.0.0.1 has stayed.
		return o.Closed.Port == nil
	}

	// Most middlewares of other services are no checks, and a port that stayed away for one would be an outage.
	return o.Check.Kind != doors.ForeignMiddleware
}

func widensEgress(before, after *swarm.ServiceSpec) bool {
	had, has := before.Labels[cluster.LabelEgress], after.Labels[cluster.LabelEgress]
	return had != has && restrictionOf(cluster.LabelEgress).Widens(had, has)
}

// restrictionOf returns what the label table says of a restricting label.
func restrictionOf(label string) *cluster.Restriction {
	for _, group := range cluster.LabelTable() {
		if i := slices.IndexFunc(group.Labels, func(l cluster.LabelInfo) bool { return l.Name == label }); i >= 0 {
			return group.Labels[i].Restriction
		}
	}
	return nil
}

// compareDoors returns the losses of the doors that admit more than before. Doors that lose the same share a sentence.
func compareDoors(before, after *Inventory) []Loss {
	openings := doors.FindOpeningsAmong(before.doors, after.doors, after.listNeighborSpecs)
	found := describeOpenings(openings, describeOpening)
	return appendForNames(found, sortedSet(doors.FindUnhidden(before.doors, after.doors)), Loss{
		Code:   check.WiderAccess,
		Kind:   shoalapi.AllowRestrictions,
		Text:   "without the label shoal.edge=false, the edge's visitors could reach ",
		Advice: "keep that label",
	})
}

func (v *Inventory) listNeighborSpecs() map[string]swarm.ServiceSpec {
	specs := map[string]swarm.ServiceSpec{}
	for _, n := range v.rawNeighbors {
		specs[n.Spec.Name] = *n.Spec
	}
	return specs
}

// compareNeighborsDoors returns the losses of other stacks: at their routes that use this stack's middlewares, and by
// this stack's routes on their host names or to their load balancers. isRemoval is as for [doors.FindWaysIntoOthers].
func compareNeighborsDoors(before, after *Inventory, isRemoval bool) []Loss {
	neighbors := map[string]Neighbor{}
	for _, n := range after.rawNeighbors {
		neighbors[n.Spec.Name] = n
	}

	var former []cluster.FormerService
	for _, n := range slices.Backward(after.formerNeighbors) {
		former = append(former, n.Services...)
	}

	borrowers := doors.CompareBorrowers(before.doors, after.doors, after.listNeighborSpecs, former)
	found := describeOpenings(borrowers.Openings, func(o doors.Opening) (Loss, string) {
		return describeBorrowersOpening(o, neighbors[o.Door.Owner])
	})
	for _, d := range borrowers.Blocked {
		n := neighbors[d.Owner]
		loss := Loss{
			Code:   chooseCode(check.SharedRoute, n.IsProtected),
			Kind:   shoalapi.AllowRoutes,
			Text:   n.describe() + " would get two definitions of a middleware, and respond with 503",
			Advice: "give this stack's middleware another name, or the same settings",
		}
		if !slices.Contains(found, loss) {
			found = append(found, loss)
		}
	}

	byRouters := doors.FindWaysIntoOthers(before.doors, after.doors, after.listNeighborSpecs, isRemoval)
	return append(found, describeOpenings(byRouters, func(o doors.Opening) (Loss, string) {
		if n, isUncovered := neighbors[o.Door.Owner]; isUncovered {
			loss, subject := describeBorrowersOpening(o, n)
			loss.Advice = "first give the other stack that restriction of " + o.Closed.Owner
			return loss, subject
		}

		n, guard := neighbors[o.Closed.Owner], strings.ReplaceAll(o.Check.String(), "%", "%%")
		loss := Loss{
			Code:   chooseCode(check.WiderAccess, n.IsProtected),
			Text:   "visitors whom the " + guard + " of " + n.describe() + " keeps out could reach %s",
			Advice: "give " + o.Door.Owner + " the same restriction",
		}
		if o.Door.Port != nil {
			loss.Advice = "remove the port, or bind it to 127.0.0.1"
			return loss, fmt.Sprintf("%s on port %d", o.Door.Owner, o.Door.PortNumber())
		}
		return loss, o.Door.Address
	})...)
}

// CompareTraefikConfigs returns what a swarm's services lose when the edge's Traefik config has other middlewares.
func CompareTraefikConfigs(services []Neighbor, before, after map[string]*httproute.Middleware) []Loss {
	byName, specs := map[string]Neighbor{}, map[string]swarm.ServiceSpec{}
	for _, n := range services {
		byName[n.Spec.Name], specs[n.Spec.Name] = n, *n.Spec
	}

	return describeOpenings(doors.FindOpeningsByFile(specs, before, after), func(o doors.Opening) (Loss, string) {
		loss, subject := describeBorrowersOpening(o, byName[o.Door.Owner])
		loss.Advice = "keep that middleware as it is, or change the edge's config with " +
			"'shoal config rotate --allow restrictions'"
		return loss, subject
	})
}

// describeBorrowersOpening is [describeOpening] for a route of another stack that relies on this stack's check.
func describeBorrowersOpening(o doors.Opening, n Neighbor) (loss Loss, subject string) {
	guard := strings.ReplaceAll(o.Check.String(), "%", "%%")
	loss = Loss{
		Code:   chooseCode(check.WiderAccess, n.IsProtected),
		Text:   "visitors whom the " + guard + " keeps out could reach %s",
		Advice: "keep that middleware as it is, or give the other stack a middleware of its own",
	}
	if n.IsHidden {
		return loss, n.describe()
	}

	loss.Text += ", served by " + n.describe()
	return loss, o.Door.Address
}

// findMovesToHostNetwork returns a loss for each service that leaves its checks behind in that way.
func findMovesToHostNetwork(before, after *Inventory) []Loss {
	return appendForNames(nil, doors.FindMovesToHostNetwork(before.doors, after.doors), Loss{
		Code:   check.WiderAccess,
		Kind:   shoalapi.AllowRestrictions,
		Text:   "on the host's network no bind address, IP allowlist or login applies, so anybody could reach ",
		Advice: "remove network_mode: host, or have the program itself listen only on 127.0.0.1",
	})
}

// FindReopened returns a loss for the ports and routes of deployed that the live specs lack, and the next ones have.
// deployed holds the revision's specs of the services that were restricted by hand.
func FindReopened(deployed, live, next map[string]swarm.ServiceSpec) []Loss {
	if len(deployed) == 0 {
		return nil
	}

	var reopened []string
	had, has := doors.List(nil, live).ListAddresses(), doors.List(nil, next).ListAddresses()
	for address := range doors.List(nil, deployed).ListAddresses() {
		if has[address] && !had[address] {
			reopened = append(reopened, address)
		}
	}

	return appendForNames(nil, sortedSet(reopened), Loss{
		Code:   check.WiderAccess,
		Kind:   shoalapi.AllowRestrictions,
		Text:   "what was closed by hand would open again, and clients could reach ",
		Advice: "remove that port or route from the Compose file",
	})
}

func describeOpenings(openings []doors.Opening, describe func(doors.Opening) (Loss, string)) (found []Loss) {
	var order []Loss
	subjects := map[Loss][]string{}
	for _, o := range openings {
		loss, subject := describe(o)
		if subjects[loss] == nil {
			order = append(order, loss)
		}
		subjects[loss] = append(subjects[loss], subject)
	}

	for _, loss := range order {
		loss.Text = fmt.Sprintf(loss.Text, text.ListSome(sortedSet(subjects[loss]), maxNames))
		loss.Code, loss.Kind = cmp.Or(loss.Code, check.WiderAccess), shoalapi.AllowRestrictions
		found = append(found, loss)
	}
	return found
}

// describeOpening returns a loss whose text has %s in place of its subject.
func describeOpening(o doors.Opening) (loss Loss, subject string) {
	byLabel := func(label string) Loss {
		r := restrictionOf(label)
		return Loss{Text: r.Risk, Advice: "keep the label " + r.Keep}
	}

	d, guard := o.Door, strings.ReplaceAll(o.Check.String(), "%", "%%")
	switch {
	case d.Port != nil && o.Closed.Port == nil:
		return Loss{
			Text:   "clients whom the " + guard + " keeps out could reach " + d.Owner + " on port %s",
			Advice: "remove the port, or bind it to 127.0.0.1",
		}, fmt.Sprint(d.PortNumber())
	case d.Port == nil && o.Closed.Port != nil:
		return Loss{
			Text:   "anybody could visit %s, although only some clients could reach " + o.Closed.Owner + " so far",
			Advice: "give the route a sign-in, a login or an IP allowlist",
		}, d.Address
	case o.Check.Kind == doors.OffBalancer:
		return byLabel(cluster.LabelBalancer), d.Owner
	case d.Port != nil:
		return Loss{
			Text:   "more clients could reach " + d.Owner + " on port %s",
			Advice: "keep the port's bind address and IP allowlist",
		}, fmt.Sprint(d.PortNumber())

	case o.Check.Kind == doors.OriginCheck:
		return byLabel(cluster.LabelSignInOrigins), d.Owner
	case o.Check.Kind == doors.SignIn && d.IsOpenPath:
		return byLabel(cluster.LabelSignInOpen), d.Owner
	case o.Check.Kind == doors.SignIn:
		loss = byLabel(cluster.LabelSignIn)
		if o.Check.Service != d.Owner {
			loss.Advice = "give " + d.Owner + " the label " + cluster.LabelSignIn + "=true"
		}
		return loss, d.Address
	}

	loss = Loss{Text: "visitors whom the " + guard + " keeps out could reach %s"}
	loss.Advice = "keep that middleware as it is"
	switch {
	case o.IsSideEntrance && o.Door.RewritesPath():
		loss.Advice = "add a router for that path, with the middlewares of the router " + o.Closed.Router.Name
	case o.IsSideEntrance:
		loss.Advice = "add that host name to the rule of the router " + o.Closed.Router.Name
	case o.Check.Kind == doors.ClientRule:
		loss.Advice = "keep that rule as it is"
	}
	return loss, d.Address
}

// compareEgress returns a loss for each service that could connect to more than its predecessor.
func compareEgress(before, after *Inventory) (found []Loss) {
	for _, old := range slices.Concat(before.services, before.expected, before.pruned) {
		for _, s := range findEgressHeirs(old, before, after) {
			isReplaced := s.name == old.name || slices.Contains(after.dropped, old.name) ||
				(before.find(old.name) != nil && after.find(old.name) == nil)
			if !isReplaced || !widensEgress(before.findNetworkOwner(old), after.findNetworkOwner(s)) {
				continue
			}

			r := restrictionOf(cluster.LabelEgress)
			found = append(found, Loss{
				Code:   check.WiderAccess,
				Kind:   shoalapi.AllowRestrictions,
				Text:   fmt.Sprintf(r.Risk, s.name),
				Advice: "keep the label " + r.Keep,
			})
		}
	}
	return found
}

// findNetworkOwner returns the spec whose egress list applies to a service: that of the service whose network it joins,
// or else its own.
func (v *Inventory) findNetworkOwner(s *service) *swarm.ServiceSpec {
	donor := containerOf(s.spec).Labels[cluster.LabelNetworkOf]
	if owner := v.find(s.spec.Labels[cluster.LabelStack] + "_" + donor); donor != "" && owner != nil {
		return owner.spec
	}
	return s.spec
}

// findEgressHeirs returns the service itself, or, if it has left the files, its [doors.FindEgressHeirs].
func findEgressHeirs(old *service, before, after *Inventory) (heirs []*service) {
	if same := after.find(old.name); same != nil && !same.isLeftover {
		return []*service{same}
	}

	var added []*swarm.ServiceSpec
	for _, s := range listNewServices(before, after) {
		added = append(added, s.spec)
	}
	for _, spec := range doors.FindEgressHeirs(old.spec, added) {
		heirs = append(heirs, after.find(spec.Name))
	}
	return heirs
}
