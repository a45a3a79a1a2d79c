package cloudtest

import (
	"encoding/base64"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

const soldOutMessage = "We currently do not have sufficient capacity"

// The states of an instance in its group.
const (
	pending     = "Pending:Wait"
	inService   = "InService"
	terminating = "Terminating:Wait"
)

// group is an Auto Scaling group.
type group struct {
	name         string
	role         string // "Manager" or "Worker"
	stack        *stack
	min, desired int
	instances    []*instance // oldest first
	isDeleting   bool
	changedAt    time.Time

	// activities counts the launches, and failures those in a row that have failed.
	activities, failures int
}

type instance struct {
	id, address, instanceType, zone string

	host       int
	lifecycle  string
	launchedAt time.Time
	tags       map[string]string
}

func (g *group) listLive() []*instance {
	return slices.DeleteFunc(slices.Clone(g.instances), func(i *instance) bool { return i.lifecycle == terminating })
}

func (g *group) isSettled() bool {
	isPending := func(i *instance) bool { return i.lifecycle == pending }
	return !g.isDeleting && len(g.listLive()) == g.desired && !slices.ContainsFunc(g.instances, isPending)
}

func (a *AWS) findGroup(name string) *group {
	if i := slices.IndexFunc(a.groups, func(g *group) bool { return g.name == name }); i >= 0 {
		return a.groups[i]
	}
	return nil
}

func (a *AWS) advanceGroup(g *group) {
	g.instances = slices.DeleteFunc(g.instances, func(i *instance) bool { return a.hosts.State(i.host) == Gone })
	for _, i := range g.listLive() {
		if a.hosts.State(i.host) == Ready {
			i.lifecycle = inService
		}
		if i.lifecycle == inService && g.role == "Manager" {
			a.actAsLeader(g.stack)
		}
	}

	// A group that is too large ends its oldest machines, which are the likeliest to have data.
	live := g.listLive()
	for _, i := range live[:max(len(live)-g.desired, 0)] {
		i.lifecycle = terminating
		a.hosts.Stop(i.host, !g.isDeleting)
	}

	if len(live) < g.desired && isDue(g.changedAt) {
		a.launch(g, g.desired-len(live))
	}
}

// actAsLeader creates what shoal-aws creates for a swarm with one published port, also after it has been deleted.
func (a *AWS) actAsLeader(s *stack) {
	for _, name := range []string{"first-1", "manager", "worker"} {
		a.parameters["/shoal/"+s.swarm()+"/"+name] = true
	}

	a.targetGroups["arn:shoal-"+s.swarm()] = s.swarm()
	a.listeners[s.balancer()+"/80"] = "arn:shoal-" + s.swarm()
}

func (a *AWS) launch(g *group, count int) {
	g.activities++
	g.changedAt = time.Now()
	instanceType := g.stack.parameters[g.role+"Type"]
	if instanceType == SoldOut {
		g.failures++
		return
	}

	g.failures = 0
	for range count {
		i := &instance{
			instanceType: instanceType,
			zone:         fmt.Sprintf("%s%c", Region, 'a'+len(g.instances)%3),
			lifecycle:    pending,
			launchedAt:   time.Now(),
			tags:         map[string]string{},
		}
		i.host, i.address = a.hosts.Boot(Machine{
			Zone:       i.zone,
			Role:       strings.ToLower(g.role),
			Stack:      g.stack.name,
			Parameters: g.stack.parameters,
		})
		i.id = fmt.Sprint("i-", i.host)
		g.instances = append(g.instances, i)
	}
}

func (a *AWS) describeGroups(form url.Values) any {
	var found []element
	names := readList(form, "AutoScalingGroupNames.member")
	for _, g := range a.groups {
		if len(names) > 0 && !slices.Contains(names, g.name) {
			continue
		}

		var members, status []element
		for _, i := range g.instances {
			members = append(members, el("member", el("InstanceId", i.id), el("InstanceType", i.instanceType),
				el("AvailabilityZone", i.zone), el("LifecycleState", i.lifecycle)))
		}
		if g.isDeleting {
			status = []element{el("Status", "Delete in progress")}
		}

		found = append(found, el("member", el("AutoScalingGroupName", g.name), el("MinSize", g.min),
			el("DesiredCapacity", g.desired), el("Instances", members), status))
	}
	return pageOf("AutoScalingGroups", found, "NextToken", form.Get("NextToken"))
}

func (a *AWS) describeActivities(form url.Values) any {
	switch g := a.findGroup(form.Get("AutoScalingGroupName")); {
	case g == nil:
		return validationError
	case g.activities == 0:
		return el("Activities")
	case g.failures > 0:
		return el("Activities", el("member",
			el("ActivityId", g.activities), el("StatusCode", "Failed"), el("StatusMessage", soldOutMessage)))
	default:
		return el("Activities", el("member", el("ActivityId", g.activities), el("StatusCode", "Successful")))
	}
}

func (a *AWS) updateGroup(form url.Values) any {
	g := a.findGroup(form.Get("AutoScalingGroupName"))
	if g == nil || g.isDeleting {
		return validationError
	}

	read := func(name string, current int) int {
		if n, err := strconv.Atoi(form.Get(name)); err == nil {
			return n
		}
		return current
	}
	minimum, desired := read("MinSize", g.min), read("DesiredCapacity", g.desired)
	if minimum < 0 || desired < minimum {
		return validationError
	}

	g.min, g.desired, g.changedAt = minimum, desired, time.Now()
	return nil
}

func (a *AWS) deleteGroup(form url.Values) any {
	switch g := a.findGroup(form.Get("AutoScalingGroupName")); {
	case g == nil:
		return validationError
	case g.isDeleting:
		return awsRefusal("ScalingActivityInProgress")
	case form.Get("ForceDelete") != "true" && len(g.instances) > 0:
		return awsRefusal("ResourceInUse")
	default:
		g.isDeleting, g.desired, g.changedAt = true, 0, time.Now()
		return nil
	}
}

func (a *AWS) findInstance(id string) (*group, *instance) {
	for _, g := range a.groups {
		if n := slices.IndexFunc(g.instances, func(i *instance) bool { return i.id == id }); n >= 0 {
			return g, g.instances[n]
		}
	}
	return nil, nil
}

// terminateInstance assumes the worst of a repeated request: it lowers the capacity again.
func (a *AWS) terminateInstance(form url.Values) any {
	g, i := a.findInstance(form.Get("InstanceId"))
	decrements := form.Get("ShouldDecrementDesiredCapacity") == "true"
	if i == nil || (decrements && g.desired <= g.min) {
		return validationError
	}

	if decrements {
		g.desired--
	}
	if i.lifecycle != terminating {
		i.lifecycle = terminating
		a.hosts.Stop(i.host, true)
	}
	return nil
}

// findListed returns nil for an instance that EC2 does not know yet.
func (a *AWS) findListed(id string) *instance {
	if _, i := a.findInstance(id); i != nil && isDue(i.launchedAt) {
		return i
	}
	return nil
}

func describeArch(instanceType string) string {
	if instanceType == Arm {
		return "arm64"
	}
	return "x86_64"
}

func (a *AWS) describeInstances(form url.Values) any {
	if form.Get("Filter.1.Name") != "instance-id" {
		return awsRefusal("InvalidParameterValue")
	}

	var found []element
	for _, id := range readList(form, "Filter.1.Value") {
		i := a.findListed(id)
		if i == nil {
			continue
		}

		var tags []element
		for key, value := range i.tags {
			tags = append(tags, el("item", el("key", key), el("value", value)))
		}
		found = append(found, el("item", el("instancesSet", el("item", el("instanceId", i.id),
			el("ipAddress", i.address), el("architecture", describeArch(i.instanceType)),
			el("launchTime", i.launchedAt.UTC().Format(time.RFC3339)), el("tagSet", tags)))))
	}
	return pageOf("reservationSet", found, "nextToken", form.Get("NextToken"))
}

func (a *AWS) createTags(form url.Values) any {
	i := a.findListed(form.Get("ResourceId.1"))
	if i == nil {
		return awsRefusal("InvalidInstanceID.NotFound")
	}

	i.tags[form.Get("Tag.1.Key")] = form.Get("Tag.1.Value")
	return nil
}

func (a *AWS) getConsoleOutput(form url.Values) any {
	i := a.findListed(form.Get("InstanceId"))
	if i == nil {
		return awsRefusal("InvalidInstanceID.NotFound")
	}
	return el("output", base64.StdEncoding.EncodeToString([]byte(a.hosts.ReadConsole(i.host))))
}

func (*AWS) describeInstanceTypes(form url.Values) any {
	name := form.Get("InstanceType.1")
	gigabytes := map[string]int{Small: 4, Large: 8, Arm: 4, SoldOut: 32}[name]
	if gigabytes == 0 {
		return awsRefusal("InvalidInstanceType")
	}

	return el("instanceTypeSet", el("item", el("instanceType", name),
		el("processorInfo", el("supportedArchitectures", el("item", describeArch(name)))),
		el("vCpuInfo", el("defaultVCpus", 2)), el("memoryInfo", el("sizeInMiB", gigabytes<<10))))
}

func (a *AWS) describeKeyPairs(form url.Values) any {
	if name := form.Get("KeyName.1"); a.keyPairs[name] {
		return el("keySet", el("item", el("keyName", name)))
	}
	return awsRefusal("InvalidKeyPair.NotFound")
}

func (a *AWS) importKeyPair(form url.Values) any {
	material, err := base64.StdEncoding.DecodeString(form.Get("PublicKeyMaterial"))
	switch {
	case err != nil || !strings.HasPrefix(string(material), "ssh-"):
		return awsRefusal("InvalidKey.Format")
	case a.keyPairs[form.Get("KeyName")]:
		return awsRefusal("InvalidKeyPair.Duplicate")
	}

	a.keyPairs[form.Get("KeyName")] = true
	return nil
}

func (a *AWS) deleteKeyPair(form url.Values) any {
	delete(a.keyPairs, form.Get("KeyName"))
	return nil
}
