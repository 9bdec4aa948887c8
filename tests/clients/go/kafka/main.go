// Go's Kafka clients against the Kafka listener: `kafka LIBRARY [--sasl] --list | ADDRESS [SCENARIO…]`.

package main

import (
	"fmt"
	"os"

	. "daybook/clients/check"
)

var libraries = map[string]func(address, scenario string) client{
	"franz-go": openFranz,
	"sarama":   openSarama,
}

func main() {
	if len(os.Args) < 2 || libraries[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, "usage: kafka franz-go|sarama [--sasl] --list | ADDRESS [SCENARIO…]")
		os.Exit(2)
	}
	if len(os.Args) > 2 && os.Args[2] == "--sasl" {
		saslMain(os.Args[1], os.Args[3:])
		return
	}
	Main(os.Args[2:], scenarios, libraries[os.Args[1]])
}
