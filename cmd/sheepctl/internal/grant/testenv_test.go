package grant

import _ "github.com/shepherd-project/shepherd/scripts/testenv" // hides the programs that a test has not declared
