package aws

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/cloudformation"
	"github.com/aws/aws-sdk-go-v2/service/cloudformation/types"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/dist"
)

const (
	// descriptionPrefix begins the description of every version of the template.
	descriptionPrefix = "A Shoal swarm"
	// tagPurpose is the stack's tag with its [cloud.Purpose].
	tagPurpose = "shoal-purpose"
)

// templateNames holds what the template calls the parts of each role.
var templateNames = map[cloud.Role]struct{ group, count, instanceType string }{
	cloud.Manager: {"ManagerGroup", "Managers", "ManagerType"},
	cloud.Worker:  {"WorkerGroup", "Workers", "WorkerType"},
}

// stack is a swarm's CloudFormation stack.
type stack struct {
	id, name   string
	status     types.StackStatus
	purpose    cloud.Purpose
	address    string
	isLocked   bool
	parameters map[string]string
	resources  map[string]string // physical IDs, by their names in the template
}

// swarmTag returns the value of the tag "shoal". It is empty until the stack has its VPC.
func (s *stack) swarmTag() string {
	if s.resources["Network"] == "" {
		return ""
	}
	return s.name + "-" + s.resources["Network"]
}

func (s *stack) isBusy() bool { return strings.HasSuffix(string(s.status), "_IN_PROGRESS") }

// isDefunct reports whether the stack can only be deleted.
func (s *stack) isDefunct() bool {
	status := string(s.status)
	return strings.HasPrefix(status, "DELETE_") || strings.HasPrefix(status, "ROLLBACK_") || status == "CREATE_FAILED"
}

// describeStack returns the stack of a name without its resources, or nil if there is none.
func (p *Provider) describeStack(ctx context.Context, name string) (*stack, error) {
	out, err := p.stacks.DescribeStacks(ctx, &cloudformation.DescribeStacksInput{StackName: &name})
	if hasCode(err, "ValidationError") { // AWS has no other code for a missing stack, and the name is valid
		return nil, nil
	}
	if err != nil || len(out.Stacks) == 0 || out.Stacks[0].StackStatus == types.StackStatusDeleteComplete {
		return nil, err
	}

	found := out.Stacks[0]
	if !strings.HasPrefix(aws.ToString(found.Description), descriptionPrefix) {
		return nil, fmt.Errorf("the CloudFormation stack %s is not from Shoal's template: choose another name", name)
	}

	s := &stack{
		id:         aws.ToString(found.StackId),
		name:       name,
		status:     found.StackStatus,
		isLocked:   aws.ToBool(found.EnableTerminationProtection),
		parameters: map[string]string{},
		resources:  map[string]string{},
	}
	for _, parameter := range found.Parameters {
		s.parameters[aws.ToString(parameter.ParameterKey)] = aws.ToString(parameter.ParameterValue)
	}
	for _, output := range found.Outputs {
		if aws.ToString(output.OutputKey) == "Address" {
			s.address = aws.ToString(output.OutputValue)
		}
	}

	if s.parameters["Restore"] == "true" { // a stack that was made by hand has no tag
		s.purpose = cloud.ForRestore
	}
	for _, tag := range found.Tags {
		if aws.ToString(tag.Key) == tagPurpose {
			s.purpose = cloud.Purpose(aws.ToString(tag.Value))
		}
	}
	return s, nil
}

// findStack returns the stack of a name with its resources, or nil if there is none.
func (p *Provider) findStack(ctx context.Context, name string) (*stack, error) {
	s, err := p.describeStack(ctx, name)
	if s == nil {
		return nil, err
	}

	// The answer has up to 100 resources, and the template about 30.
	out, err := p.stacks.DescribeStackResources(ctx, &cloudformation.DescribeStackResourcesInput{StackName: &s.id})
	if err != nil {
		return nil, err
	}

	for _, r := range out.StackResources {
		s.resources[aws.ToString(r.LogicalResourceId)] = aws.ToString(r.PhysicalResourceId)
	}
	return s, nil
}

// awaitIdle waits until CloudFormation has finished its work on a stack, and returns the stack, or nil if it is gone.
func (p *Provider) awaitIdle(ctx context.Context, name string) (*stack, error) {
	progress := p.newProgress(name)
	err := p.await(ctx, "the CloudFormation stack "+name, func() (bool, error) {
		progress.report(ctx)
		s, err := p.describeStack(ctx, name)
		return s == nil || !s.isBusy(), err
	})
	if err != nil {
		return nil, err
	}
	return p.findStack(ctx, name)
}

// awaitUsable is like awaitIdle, but fails unless the stack can then be updated.
func (p *Provider) awaitUsable(ctx context.Context, name string) (*stack, error) {
	s, err := p.awaitIdle(ctx, name)
	switch {
	case err != nil:
		return nil, err
	case s == nil:
		return nil, fmt.Errorf("the CloudFormation stack %s has been deleted", name)
	case s.isDefunct():
		return nil, fmt.Errorf("%w\nBefore you try again, run: shoal cloud rm %s", p.explainFailure(ctx, s), name)
	}
	return s, nil
}

// explainFailure returns an error with the first failure of the stack's last operation.
func (p *Provider) explainFailure(ctx context.Context, s *stack) error {
	failure := fmt.Sprintf("the CloudFormation stack %s is in the state %s", s.name, s.status)
	in := &cloudformation.DescribeStackEventsInput{StackName: &s.id}
	events, err := collect(ctx, cloudformation.NewDescribeStackEventsPaginator(p.stacks, in),
		func(page *cloudformation.DescribeStackEventsOutput) []types.StackEvent { return page.StackEvents })
	if err != nil {
		return fmt.Errorf("%s, and its events cannot be read: %w", failure, err)
	}

	// The newest event comes first. Failures after the first are mostly resources whose creation was canceled.
	cause := "no resource has failed"
	starts := []types.ResourceStatus{"CREATE_IN_PROGRESS", "UPDATE_IN_PROGRESS", "DELETE_IN_PROGRESS"}
	for _, e := range events {
		if aws.ToString(e.PhysicalResourceId) == s.id && slices.Contains(starts, e.ResourceStatus) {
			break
		}
		if strings.HasSuffix(string(e.ResourceStatus), "_FAILED") {
			cause = aws.ToString(e.LogicalResourceId) + ": " + aws.ToString(e.ResourceStatusReason)
			if aws.ToString(e.LogicalResourceId) == "Balancer" && e.ResourceStatus == types.ResourceStatusCreateFailed {
				cause += "\nIf the account may not have load balancers, ask AWS Support to allow them,\n" +
					"or use --provider hetzner."
			}
		}
	}
	return fmt.Errorf("%s:\n%s", failure, cause)
}

func (p *Provider) createStack(ctx context.Context, order cloud.Order, values map[string]string) error {
	in := &cloudformation.CreateStackInput{
		StackName:    &order.Name,
		TemplateBody: &dist.AWSTemplate,
		Capabilities: []types.Capability{types.CapabilityCapabilityIam},
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		in.Parameters = append(in.Parameters, types.Parameter{ParameterKey: &key, ParameterValue: new(values[key])})
	}
	if order.Purpose != "" {
		in.Tags = []types.Tag{{Key: new(tagPurpose), Value: new(string(order.Purpose))}}
	}

	_, err := p.stacks.CreateStack(ctx, in)
	return unlessCode(err, "AlreadyExistsException")
}

// differs reports whether any of the values is not the stack's.
func (s *stack) differs(values map[string]string) bool {
	for key, value := range values {
		if current, exists := s.parameters[key]; !exists || current != value {
			return true
		}
	}
	return false
}

// updateStack changes some parameters, and waits for the result. It keeps the template, which the user may have edited.
func (p *Provider) updateStack(ctx context.Context, s *stack, values map[string]string) error {
	if !s.differs(values) {
		return nil
	}

	for _, key := range slices.Sorted(maps.Keys(values)) {
		if _, exists := s.parameters[key]; !exists {
			return fmt.Errorf("the stack %s lacks the parameter %s: update it to this release's dist/aws.yaml",
				s.name, key)
		}
	}

	in := &cloudformation.UpdateStackInput{
		StackName:           &s.id,
		UsePreviousTemplate: new(true),
		Capabilities:        []types.Capability{types.CapabilityCapabilityIam},
	}
	for _, key := range slices.Sorted(maps.Keys(s.parameters)) {
		parameter := types.Parameter{ParameterKey: &key, UsePreviousValue: new(true)}
		if value, isChanged := values[key]; isChanged {
			parameter = types.Parameter{ParameterKey: &key, ParameterValue: &value}
		}
		in.Parameters = append(in.Parameters, parameter)
	}

	// AWS also refuses an update that the SDK repeats after a lost response, so the parameters tell the result.
	_, refused := p.stacks.UpdateStack(ctx, in)
	updated, err := p.awaitUsable(ctx, s.name)
	switch {
	case err != nil || !updated.differs(values):
		return err
	case refused != nil:
		return refused
	}
	return p.explainFailure(ctx, updated)
}
