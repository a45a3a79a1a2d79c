package aws

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/autoscaling"
	scalingtypes "github.com/aws/aws-sdk-go-v2/service/autoscaling/types"
	"github.com/aws/aws-sdk-go-v2/service/cloudformation"
	stacktypes "github.com/aws/aws-sdk-go-v2/service/cloudformation/types"
	"github.com/aws/aws-sdk-go-v2/service/ec2"
	"github.com/aws/aws-sdk-go-v2/service/ec2/types"

	"shoal.dev/shoal/cmd/internal/cloud"
)

const (
	// loginUser is the default user of Debian's images.
	loginUser = "admin"
	// tagIntent is on a machine whose successor is being launched. It holds the group's size without the successor.
	tagIntent = "shoal-awaits-successor"
	// hostKeyDelay is how long after its launch a machine is expected to have printed its host keys.
	hostKeyDelay = 10 * time.Minute
)

// account is what the account has of a swarm that has a stack.
type account struct {
	stack *stack
	// groups lacks those that are not created yet, or are deleted or being deleted.
	groups  map[cloud.Role]scalingtypes.AutoScalingGroup
	servers []cloud.Server
	// instances holds what EC2 knows of the servers, by ID.
	instances map[string]types.Instance
	// terminated holds the machines that were ended from outside, and that their group still counts.
	terminated []cloud.Server
}

// findMember returns what a server's group knows of it.
func (a account) findMember(s cloud.Server) scalingtypes.Instance {
	for _, i := range a.groups[s.Role].Instances {
		if aws.ToString(i.InstanceId) == s.ID {
			return i
		}
	}
	return scalingtypes.Instance{}
}

// setTerminatedAside moves machines from servers to terminated. EC2 lists such a machine for about an hour.
func (a *account) setTerminatedAside() {
	ends := []types.InstanceStateName{types.InstanceStateNameShuttingDown, types.InstanceStateNameTerminated}
	var servers []cloud.Server
	for _, s := range a.servers {
		i, isListed := a.instances[s.ID]
		hasEnded := i.State != nil && slices.Contains(ends, i.State.Name)
		isForgotten := !isListed && strings.EqualFold(aws.ToString(a.findMember(s).HealthStatus), "Unhealthy")
		if s.State != cloud.Deleting && (hasEnded || isForgotten) {
			a.terminated = append(a.terminated, s)
		} else {
			servers = append(servers, s)
		}
	}
	a.servers = servers
}

func (a account) inventory() cloud.Inventory { return cloud.Inventory{Servers: a.servers} }

// isBeingRemoved is false while an ordinary swarm has its managers, who can still be asked about the data.
func (a account) isBeingRemoved() bool {
	isDrillCut := a.stack.purpose == cloud.ForDrill && len(a.groups) < len(cloud.Roles)
	lacksGroups := len(a.groups) == 0 || isDrillCut
	return a.stack.isDefunct() || (lacksGroups && !a.stack.isBusy())
}

// Inspect implements [cloud.Provider].
func (p *Provider) Inspect(ctx context.Context, name string) (cloud.Inventory, error) {
	inv := cloud.Inventory{Location: p.region, JoinsItself: true}
	s, err := p.findStack(ctx, name)
	if err != nil {
		return inv, err
	}

	var a account
	if s != nil {
		a, err = p.readAccount(ctx, s)
		if err != nil {
			return inv, err
		}
		if err := p.inspectStack(ctx, &inv, a); err != nil {
			return inv, err
		}
	}
	if err := p.inspectDisks(ctx, &inv, a, name); err != nil {
		return inv, err
	}

	own, err := p.listOwn(ctx, name)
	inv.Others = append(inv.Others, own...)
	inv.Exists = len(inv.Others) > 0
	return inv, err
}

func (p *Provider) inspectStack(ctx context.Context, inv *cloud.Inventory, a account) error {
	s := a.stack
	inv.Address, inv.Servers = s.address, a.servers
	inv.IsBeingRemoved = a.isBeingRemoved()
	inv.Others = append(inv.Others, describeStack(s.name))

	own, err := p.listOwnLocks(ctx, s)
	if err != nil {
		return err
	}
	inv.IsLocked = len(own) > 0
	inv.IsFullyLocked = inv.IsLocked && len(a.listParts(false)) == 0

	inv.Keys, err = p.listKeys(ctx, s)
	if err := unlessCode(err, "InvalidKeyPair.NotFound"); err != nil {
		return err
	}

	inv.Purpose, err = p.findPurpose(ctx, s)
	if err == nil && !inv.IsBeingRemoved {
		inv.Hazard = a.describeHazard()
	}
	return err
}

// ListSwarms implements [cloud.Provider]. A bucket needs no search, since it never outlasts its swarm's key pair.
func (p *Provider) ListSwarms(ctx context.Context) (names []string, err error) {
	stacks, err := collect(ctx, cloudformation.NewDescribeStacksPaginator(p.stacks, nil),
		func(page *cloudformation.DescribeStacksOutput) []stacktypes.Stack { return page.Stacks })
	if err != nil {
		return nil, err
	}
	for _, s := range stacks {
		if strings.HasPrefix(aws.ToString(s.Description), descriptionPrefix) {
			names = append(names, aws.ToString(s.StackName))
		}
	}

	disks, err := p.listDisks(ctx, "tag-key", tagStack)
	if err != nil {
		return nil, err
	}
	for _, d := range disks {
		names = append(names, readStackTag(d.Tags))
	}

	pairs, err := p.ec2.DescribeKeyPairs(ctx, &ec2.DescribeKeyPairsInput{})
	if err != nil {
		return nil, err
	}
	for _, pair := range pairs.KeyPairs {
		if name := readStackTag(pair.Tags); p.ownName(name) == aws.ToString(pair.KeyName) {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return slices.Compact(names), nil
}

func describeStack(name string) cloud.Resource {
	return cloud.Resource{Description: "the CloudFormation stack " + name + " with its VPC, load balancer and roles"}
}

// readAccount lists a stack's groups and their machines.
func (p *Provider) readAccount(ctx context.Context, s *stack) (account, error) {
	a := account{stack: s, groups: map[cloud.Role]scalingtypes.AutoScalingGroup{}}
	roles := map[string]cloud.Role{}
	in := &autoscaling.DescribeAutoScalingGroupsInput{}
	for _, role := range cloud.Roles {
		if name := s.resources[templateNames[role].group]; name != "" {
			roles[name] = role
			in.AutoScalingGroupNames = append(in.AutoScalingGroupNames, name)
		}
	}
	if len(roles) == 0 { // the request would list all groups of the account
		return a, nil
	}

	groups, err := collect(ctx, autoscaling.NewDescribeAutoScalingGroupsPaginator(p.scaling, in),
		func(page *autoscaling.DescribeAutoScalingGroupsOutput) []scalingtypes.AutoScalingGroup {
			return page.AutoScalingGroups
		})
	if err != nil {
		return a, err
	}

	for _, g := range groups {
		role := roles[aws.ToString(g.AutoScalingGroupName)]
		isDeleting := aws.ToString(g.Status) != "" // a group has a status only while it is being deleted
		if !isDeleting {
			a.groups[role] = g
		}

		for _, i := range g.Instances {
			a.servers = append(a.servers, convertMember(i, role, isDeleting))
		}
	}

	a.instances, err = p.completeServers(ctx, a.servers)
	if err != nil {
		return a, err
	}

	a.setTerminatedAside()
	inferSuccessors(a.inventory())
	return a, nil
}

// inferSuccessors labels, in the inventory alone, the machine that a group has launched for a [tagIntent].
func inferSuccessors(inv cloud.Inventory) {
	for _, old := range inv.Live() {
		before, err := strconv.Atoi(old.Labels[tagIntent])
		if _, isKnown := inv.Successor(old.Name); err != nil || isKnown {
			continue
		}

		group := slices.DeleteFunc(inv.Live(), func(s cloud.Server) bool { return s.Role != old.Role })
		if newest := group[len(group)-1]; len(group) > before && newest.ID != old.ID {
			newest.Labels[cloud.LabelReplaces] = old.Name
		}
	}
}

func convertMember(i scalingtypes.Instance, role cloud.Role, isGroupDeleting bool) cloud.Server {
	state := cloud.Off // on standby, or detached
	switch lifecycle := string(i.LifecycleState); {
	case isGroupDeleting, strings.HasPrefix(lifecycle, "Terminat"):
		state = cloud.Deleting
	case strings.HasPrefix(lifecycle, "Pending"):
		state = cloud.Starting
	case lifecycle == "InService":
		state = cloud.Running
	}

	return cloud.Server{
		ID:    aws.ToString(i.InstanceId),
		Name:  aws.ToString(i.InstanceId),
		Role:  role,
		Type:  aws.ToString(i.InstanceType),
		Zone:  aws.ToString(i.AvailabilityZone),
		State: state,
		User:  loginUser,
	}
}

// completeServers adds what only EC2 knows, and sorts the servers. It returns the instances by ID.
func (p *Provider) completeServers(ctx context.Context, servers []cloud.Server) (map[string]types.Instance, error) {
	const maxFilterValues = 200
	instances := map[string]types.Instance{}
	for chunk := range slices.Chunk(servers, maxFilterValues) {
		// Unlike a list of IDs, a filter does not fail for an instance that EC2 does not list yet.
		filter := types.Filter{Name: new("instance-id")}
		for _, s := range chunk {
			filter.Values = append(filter.Values, s.ID)
		}

		found, err := p.listInstances(ctx, filter)
		if err != nil {
			return nil, err
		}

		for _, i := range found {
			instances[aws.ToString(i.InstanceId)] = i
		}
	}

	for i := range servers {
		completeServer(&servers[i], instances[servers[i].ID])
	}
	slices.SortFunc(servers, func(a, b cloud.Server) int {
		return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.ID, b.ID))
	})
	return instances, nil
}

func (p *Provider) listInstances(ctx context.Context, filter types.Filter) ([]types.Instance, error) {
	pages := ec2.NewDescribeInstancesPaginator(p.ec2, &ec2.DescribeInstancesInput{Filters: []types.Filter{filter}})
	return collect(ctx, pages, func(page *ec2.DescribeInstancesOutput) (instances []types.Instance) {
		for _, r := range page.Reservations {
			instances = append(instances, r.Instances...)
		}
		return instances
	})
}

// completeServer copies from an instance, which is the zero value if EC2 does not list it yet.
func completeServer(s *cloud.Server, i types.Instance) {
	s.Address, s.Arch, s.Created = aws.ToString(i.PublicIpAddress), goArch(string(i.Architecture)), time.Now()
	if i.LaunchTime != nil {
		s.Created = *i.LaunchTime
	}
	if disk := findRootDisk(i); disk != nil && disk.AttachTime != nil { // LaunchTime begins anew with each start
		s.Created = *disk.AttachTime
	}

	s.Labels = map[string]string{}
	for _, tag := range i.Tags {
		if key := aws.ToString(tag.Key); key == cloud.LabelReplaces || key == cloud.LabelHostKey || key == tagIntent {
			s.Labels[key] = aws.ToString(tag.Value)
		}
	}

	switch {
	case s.State != cloud.Running:
	case i.State != nil && i.State.Name == types.InstanceStateNameStopped: // it may have an Elastic IP
		s.State = cloud.Off
	case s.Address != "":
	case i.InstanceId == nil:
		s.State = cloud.Starting
	default:
		s.State = cloud.Off
	}
}

func goArch(awsArch string) string { return strings.Replace(awsArch, "x86_64", "amd64", 1) }

// SetLabel implements [cloud.Provider].
func (p *Provider) SetLabel(ctx context.Context, server cloud.Server, key, value string) error {
	in := &ec2.CreateTagsInput{Resources: []string{server.ID}, Tags: []types.Tag{{Key: &key, Value: &value}}}
	return p.await(ctx, "EC2 to know "+server.ID, func() (bool, error) {
		_, err := p.ec2.CreateTags(ctx, in)
		return err == nil, unlessCode(err, "InvalidInstanceID.NotFound")
	})
}

// FetchHostKeys implements [cloud.Provider]. cloud-init prints the keys on the console at the end of the first boot.
// AWS keeps only the last 64 KB of that output, so an old machine may have them only in its label.
func (p *Provider) FetchHostKeys(ctx context.Context, server cloud.Server) (keys []string, err error) {
	err = p.await(ctx, "the host keys of "+server.ID, func() (bool, error) {
		output, err := p.readConsole(ctx, server.ID)
		keys = parseHostKeys(output)
		if len(keys) == 0 {
			keys = cloud.DecodeHostKeys(server.Labels)
		}
		return len(keys) > 0 || time.Since(server.Created) > hostKeyDelay, err
	})
	return keys, err
}

func (p *Provider) readConsole(ctx context.Context, id string) (string, error) {
	out, err := p.ec2.GetConsoleOutput(ctx, &ec2.GetConsoleOutputInput{InstanceId: &id, Latest: new(true)})
	if hasCode(err, "UnsupportedOperation") { // only Nitro instances have their latest output
		out, err = p.ec2.GetConsoleOutput(ctx, &ec2.GetConsoleOutputInput{InstanceId: &id})
	}
	if err != nil {
		return "", err
	}

	output, err := base64.StdEncoding.DecodeString(aws.ToString(out.Output))
	if err != nil {
		return "", fmt.Errorf("the console output of %s: %w", id, err)
	}
	return string(output), nil
}

var (
	keyBlock = regexp.MustCompile(`(?s)-----BEGIN SSH HOST KEY KEYS-----(.*?)-----END SSH HOST KEY KEYS-----`)
	// keyLine also needs the key's comment, so that a key which a kernel message has cut in two does not match.
	keyLine = regexp.MustCompile(`((?:ssh-ed25519|ssh-rsa|ecdsa-sha2-nistp\d+) AAAA[A-Za-z0-9+/]+=*) root@`)
)

// parseHostKeys returns the keys of the first complete block, which was printed before any task ran.
func parseHostKeys(output string) (keys []string) {
	for _, match := range keyLine.FindAllStringSubmatch(keyBlock.FindString(output), -1) {
		keys = append(keys, match[1])
	}
	return keys
}
