package terminal

import (
	"bufio"
	"context"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/internal/util/taskgroup"
)

// Confirm asks a question at the terminal, and reports whether the user has answered with yes. Input
// from a pipe is no answer, and neither is the end of ctx.
func Confirm(ctx context.Context, cmd *cobra.Command, question string) bool {
	isYes, _ := Ask(ctx, cmd, question)
	return isYes
}

// Ask is like Confirm, for a question whose answer has an effect even if it is no.
func Ask(ctx context.Context, cmd *cobra.Command, question string) (isYes, isAnswered bool) {
	in := InputTerminal(cmd)
	if in == nil {
		return false, false
	}
	cmd.PrintErr(question + " [y/N] ")
	answers := make(chan string, 1)
	// A read from a terminal cannot be cancelled, so this task may stay until the program ends.
	taskgroup.New(nil).Go("read an answer", func(context.Context) {
		defer close(answers)
		if answer, err := bufio.NewReader(in).ReadString('\n'); err == nil {
			answers <- strings.ToLower(strings.TrimSpace(answer))
		}
	})
	select {
	case answer, isAnswered := <-answers:
		return answer == "y" || answer == "yes", isAnswered
	case <-ctx.Done():
		return false, false
	}
}
