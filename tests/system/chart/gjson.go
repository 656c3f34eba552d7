//go:build ignore

// Prints the number at a GJSON path in the JSON on standard input. Like KEDA, it fails if the value is not a number.
package main

import (
	"fmt"
	"io"
	"log"
	"os"

	"github.com/tidwall/gjson"
)

func main() {
	body, err := io.ReadAll(os.Stdin)
	if err != nil {
		log.Fatal(err)
	}
	value := gjson.GetBytes(body, os.Args[1])
	if value.Type != gjson.Number {
		log.Fatalf("%s is not a number in %s", os.Args[1], body)
	}
	fmt.Println(value.Num)
}
