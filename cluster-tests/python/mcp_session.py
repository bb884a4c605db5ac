"""An MCP server with a counter or, given the command line of that server, a client that calls it twice."""

import asyncio
import itertools
import shlex
import sys

from mcp import ClientSession, StdioServerParameters, stdio_client
from mcp.server.mcpserver import MCPServer

server = MCPServer("counter")
numbers = itertools.count(1)


@server.tool()
def count() -> int:
    return next(numbers)


async def call(command, *args):
    parameters = StdioServerParameters(command=command, args=list(args))
    async with stdio_client(parameters) as streams, ClientSession(*streams) as session:
        await session.initialize()
        print(*(tool.name for tool in (await session.list_tools()).tools))
        for _ in range(2):
            print((await session.call_tool("count")).content[0].text)


if len(sys.argv) > 1:
    asyncio.run(call(*shlex.split(sys.argv[1])))
else:
    server.run()
