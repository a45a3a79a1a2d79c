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

	if s != nil {
		a, err := p.readAccount(ctx, s)
		if err != nil {
			return inv, err
		}

		inv.Purpose, inv.Address, inv.Servers = s.purpose, s.address, a.servers
		inv.IsBeingRemoved = a.isBeingRemoved()
		inv.Others = append(inv.Others, describeStack(name))
	}

	own, err := p.listOwn(ctx, name)
	inv.Others = append(inv.Others, own...)
	inv.Exists = len(inv.Others) > 0
	return inv, err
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

	err = p.completeServers(ctx, a.servers)
	inferSuccessors(a.inventory())
	return a, err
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

// completeServers adds what only EC2 knows, and sorts the servers.
func (p *Provider) completeServers(ctx context.Context, servers []cloud.Server) error {
	const maxFilterValues = 200
	instances := map[string]types.Instance{}
	for chunk := range slices.Chunk(servers, maxFilterValues) {
		// Unlike a list of IDs, a filter does not fail for an instance that EC2 does not list yet.
		filter := types.Filter{Name: new("instance-id")}
		for _, s := range chunk {
			filter.Values = append(filter.Values, s.ID)
		}

		pages := ec2.NewDescribeInstancesPaginator(p.ec2, &ec2.DescribeInstancesInput{Filters: []types.Filter{filter}})
		reservations, err := collect(ctx, pages,
			func(page *ec2.DescribeInstancesOutput) []types.Reservation { return page.Reservations })
		if err != nil {
			return err
		}

		for _, r := range reservations {
			for _, i := range r.Instances {
				instances[aws.ToString(i.InstanceId)] = i
			}
		}
	}

	for i := range servers {
		completeServer(&servers[i], instances[servers[i].ID])
	}
	slices.SortFunc(servers, func(a, b cloud.Server) int {
		return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.ID, b.ID))
	})
	return nil
}

// completeServer copies from an instance, which is the zero value if EC2 does not list it yet.
func completeServer(s *cloud.Server, i types.Instance) {
	s.Address, s.Arch, s.Created = aws.ToString(i.PublicIpAddress), goArch(string(i.Architecture)), time.Now()
	if i.LaunchTime != nil {
		s.Created = *i.LaunchTime
	}

	s.Labels = map[string]string{}
	for _, tag := range i.Tags {
		if key := aws.ToString(tag.Key); key == cloud.LabelReplaces || key == tagIntent {
			s.Labels[key] = aws.ToString(tag.Value)
		}
	}

	switch {
	case s.State != cloud.Running || s.Address != "":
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
// AWS keeps only the last 64 KB of that output, so an old machine may not have them.
func (p *Provider) FetchHostKeys(ctx context.Context, server cloud.Server) (keys []string, err error) {
	err = p.await(ctx, "the host keys of "+server.ID, func() (bool, error) {
		output, err := p.readConsole(ctx, server.ID)
		keys = parseHostKeys(output)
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
